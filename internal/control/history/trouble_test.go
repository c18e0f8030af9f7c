package history_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// An entry shows an error as its resource has it. Only errors that differ in their IDs share an entry with an ellipsis.
func TestErrorsKeepTheirWords(t *testing.T) {
	for name, test := range map[string]struct {
		errors [][2]string // an ID and its error
		want   []string
	}{
		"an ID inside a word": {
			[][2]string{{"auth", "401 Unauthorized"}, {"shop", "401 Unauthorized"}},
			[]string{"trouble 401 Unauthorized: auth, shop"},
		},
		"an ID that is a word of the error": {
			[][2]string{{"refused", "connection refused"}},
			[]string{"trouble connection refused: refused"},
		},
		"IDs in a URL": {
			[][2]string{{"4", "GET /users/4/orders: 404"}, {"jo", "GET /users/jo/orders: 404"}, {"ann", "GET /users/ann/orders: 500"}},
			[]string{"trouble GET /users/…/orders: 404: 4, jo", "trouble GET /users/ann/orders: 500: ann"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				a := r.start("a")
				began := time.Now()
				for _, e := range test.errors {
					r.memory.Put("status/x/"+e[0], fmt.Sprintf(`{"state":"failed","last_error":%q}`, e[1]))
				}
				r.settle()
				r.expect(a, began, test.want...)
			})
		})
	}
}
