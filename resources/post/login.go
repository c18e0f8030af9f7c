package post

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/resources"
)

// login is {"type": "login", …}: a request of the spec's own making, whose answer holds what opens the service for a
// while, such as a token or a cookie.
type login struct {
	Type    string                                 `json:"type"`
	URL     string                                 `json:"url" holes:"filled"`
	Secrets resources.Secrets                      `json:"secrets"`
	Headers resources.Headers                      `json:"headers"`
	Body    resources.Template[loginTerms]         `json:"body"`  // JSON, or a form
	Token   resources.Expression[loginAnswer, any] `json:"token"` // finds it in the answer
	Header  string                                 `json:"header"`
	Prefix  string                                 `json:"prefix"` // before it in the header
	Life    cluster.Duration                       `json:"lifetime" min:"1s" max:"8760h"`
}

// loginTerms are what the holes of the body may name.
type loginTerms struct {
	Time time.Time `expr:"time"`
}

// loginAnswer is what token may name.
type loginAnswer struct {
	Data    any               `expr:"data"`    // as JSON has it; text when it is none
	Headers map[string]string `expr:"headers"` // names in lower case
	Cookies string            `expr:"cookies"` // that it sets, as they are sent back
}

func defaultLogin() *login {
	return &login{Header: "Authorization", Prefix: "Bearer ", Life: cluster.Duration(time.Hour)}
}

func (l *login) check(n *resources.Network) error {
	at := Endpoint{URL: l.URL, Secrets: l.Secrets}
	return errors.Join(
		at.CheckURL(n, "auth.url", l.URL),
		resources.Within("auth", l.Secrets.Check()),
		resources.Within("auth", l.Headers.Check()),
		l.Body.Check("auth.body", l.Secrets),
		resources.WrongIf(l.Token.Empty(), "auth.token", `is missing; say where in the answer it is, such as "data.access_token", or "cookies" with the header Cookie`),
		resources.WrongIf(!resources.IsToken(l.Header), "auth.header", "must be the name of a header"),
	)
}

// login asks for what opens the service. Errors hold nothing of the answer.
func (p *Poster) login(ctx context.Context) (value string, life time.Duration, err error) {
	l := p.target.Auth.login
	to, err := l.Secrets.FillURL(l.URL)
	if err != nil {
		return "", 0, fmt.Errorf("log in: %w", err)
	}
	body, err := l.Body.Fill(loginTerms{Time: time.Now()}, l.Secrets)
	if err != nil {
		return "", 0, fmt.Errorf("log in: auth.body: %w", err)
	}
	header, err := l.Headers.Read()
	if err != nil {
		return "", 0, fmt.Errorf("log in: %w", err)
	}
	if header.Get("Content-Type") == "" {
		header.Set("Content-Type", "application/x-www-form-urlencoded")
		if json.Valid([]byte(body)) {
			header.Set("Content-Type", "application/json")
		}
	}
	answer, err := p.do(ctx, &request{method: http.MethodPost, url: to, header: header, body: []byte(body)})
	if err != nil {
		return "", 0, fmt.Errorf("log in: %w", err)
	}
	if answer.Status/100 != 2 {
		return "", 0, fmt.Errorf("log in: auth.url answered %d %s; see auth.body and auth.secrets", answer.Status, http.StatusText(answer.Status))
	}
	found, err := l.Token.Eval(answered(answer))
	if token, ok := found.(string); ok && token != "" && err == nil {
		return l.Prefix + token, time.Duration(l.Life), nil
	}
	return "", 0, errors.New("log in: auth.token finds no text in the answer; is it an error, or is auth.token wrong?")
}

func answered(a *Answer) loginAnswer {
	said := loginAnswer{Data: resources.ParseData(a.Body), Headers: flattenHeader(a.Header)}
	var cookies []string
	for _, c := range (&http.Response{Header: a.Header}).Cookies() {
		cookies = append(cookies, c.Name+"="+c.Value)
	}
	said.Cookies = strings.Join(cookies, "; ")
	return said
}

// flattenHeader returns headers as expressions see them: names in lower case, values joined by commas.
func flattenHeader(h http.Header) map[string]string {
	flat := make(map[string]string, len(h))
	for name, values := range h {
		flat[strings.ToLower(name)] = strings.Join(values, ", ")
	}
	return flat
}
