package paging

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/httpclient"
	"github.com/drm-cluster/drm/resources/internal/pipeline"
	"github.com/drm-cluster/drm/resources/internal/placeholder"
	"github.com/drm-cluster/drm/resources/internal/polling"
	"github.com/drm-cluster/drm/resources/internal/tokens"
)

// request is the request for one page.
type request struct {
	url    *url.URL
	body   []byte
	values polling.Env // of its placeholders
	isLink bool        // the server has named url
}

// newFiller returns the filler of one request.
func (pg *Pager) newFiller(values polling.Env) placeholder.Filler[polling.Env] {
	return placeholder.Filler[polling.Env]{Values: values, Secrets: pg.plan.Request.Secrets, Hidden: pg.hidden}
}

// buildRequest returns the request for values, including the parameters of the cursor and the page.
func (pg *Pager) buildRequest(values polling.Env) (q request, err error) {
	p, filler := pg.plan, pg.newFiller(values)
	address, err := filler.FillURL(p.Request.URL)
	if err != nil {
		return q, err
	}
	q.url, err = url.Parse(address)
	if err != nil {
		return q, errors.New("parse url: malformed URL") // Check rejects such a URL
	}
	params, size := url.Values{}, len(address)
	for _, name := range slices.Sorted(maps.Keys(p.Query)) {
		switch value, err := filler.FillParam(p.Query[name]); {
		case err != nil:
			return q, fmt.Errorf("query.%s: %w", name, err)
		case value != "":
			params.Set(name, value)
			if size += len(url.QueryEscape(name) + "=&" + url.QueryEscape(value)); size > expr.MaxHeadBytes {
				return q, fmt.Errorf("query: %w", expr.ErrHeadTooLarge)
			}
		}
	}
	if len(params) > 0 {
		q.url = withQueryParams(q.url, params)
	}
	body := p.Request.Body
	if p.Body != nil {
		if body, err = filler.FillBody(p.Body, p.Request.Headers.ContentType()); err != nil {
			return q, fmt.Errorf("body: %w", err)
		}
	}
	q.body, q.values = []byte(body), values
	if p.CursorParam != "" && values.Cursor != "" {
		q = q.withParam(p.CursorParam, values.Cursor)
	}
	if p.param != "" && values.Next != nil {
		q = q.withParam(p.param, values.Next)
	}
	return q, nil
}

// fillRequest is the callback httpclient.Request.Fill. It builds the request again with the token, which the pager's
// own requests lack so that their hashes outlast it. A signed request also gets the present time: servers refuse a time
// that they have seen, or that has grown old behind host_limit or a slow sink.
func (pg *Pager) fillRequest(r *httpclient.Request, token tokens.Access) error {
	values := pg.current.values
	if pg.plan.isSigned {
		values.Time = time.Now()
		if pg.Number == 1 {
			values.PollTime = values.Time
			pg.first.values = values
		}
	}
	pg.Token, values.Token = token, token.Value
	if pg.plan.isSigned || pg.plan.usesToken {
		q, err := pg.buildRequest(values)
		if err != nil {
			return err
		}
		r.Body = q.body
		if !pg.current.isLink {
			r.URL = q.url.String()
		}
	}
	r.FillHeader = func(h http.Header, to string) error {
		return pg.newFiller(values).FillHeaders(pg.plan.Request.Headers, h, r.Method, to, r.Body)
	}
	return nil
}

// withParam returns r with one parameter set. If the body is a JSON object, the parameter is set as a member; a.b means
// member b of a. If the body did not have that member, the parameter is also set in the URL, because no standard
// defines where servers expect it.
func (r request) withParam(name string, value any) request {
	body, had := setMember(r.body, strings.Split(name, "."), value)
	r.body = body
	if !had {
		valueText, _ := pipeline.FormatScalar(value)
		r.url = withQueryParams(r.url, url.Values{name: {valueText}})
	}
	return r
}

// setMember sets the member at path in a JSON object, and reports whether the member existed. It returns any other body
// unchanged.
func setMember(body []byte, path []string, value any) (changed []byte, had bool) {
	var members map[string]json.RawMessage
	if json.Unmarshal(body, &members) != nil || members == nil {
		return body, false
	}
	inner, exists := members[path[0]]
	var err error
	if len(path) > 1 {
		if !exists {
			return body, false
		}
		members[path[0]], had = setMember(inner, path[1:], value)
		if !had {
			return body, false
		}
	} else {
		members[path[0]], err = scan.EncodeJSON(value)
		if err != nil {
			return body, false
		}
	}
	if changed, err = scan.EncodeJSON(members); err != nil {
		return body, false
	}
	return changed, had || exists
}

// withQueryParams returns a copy of u with params set in its query. The other parameters keep their exact text, because
// servers differ in how they parse a query.
func withQueryParams(u *url.URL, params url.Values) *url.URL {
	others := slices.DeleteFunc(strings.Split(u.RawQuery, "&"), func(part string) bool {
		key, _, _ := strings.Cut(part, "=")
		key, err := url.QueryUnescape(key)
		return part == "" || err == nil && params.Has(key)
	})
	to := *u
	to.RawQuery = strings.Join(append(others, params.Encode()), "&")
	return &to
}

// findNumber returns the page number that a parameter has in the URL or the body; 1 if it has none.
func (r request) findNumber(param string) int {
	member := expr.ParseData(r.body)
	for name := range strings.SplitSeq(param, ".") {
		members, _ := member.(map[string]any)
		member = members[name]
	}
	inBody, _ := pipeline.FormatScalar(member)
	if number, err := strconv.Atoi(cmp.Or(r.url.Query().Get(param), inBody)); err == nil {
		return number
	}
	return 1
}
