package websocket

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/drm-cluster/drm/internal/specs"
	"github.com/drm-cluster/drm/resources/internal/expr"
	"github.com/drm-cluster/drm/resources/internal/placeholder"
)

// subprotocol is an entry of subprotocols. APIs for browsers take a token there, so it is written like a header's value.
type subprotocol = placeholder.Header[sendEnv]

// protocolHeader is the header that lists the subprotocols, in the spelling of http.Header.
const protocolHeader = "Sec-Websocket-Protocol"

// invalidSubprotocol is the problem of an entry that is no token (RFC 6455, section 4.1). It doesn't quote the entry,
// which may be a secret.
const invalidSubprotocol = `has a character that a subprotocol can't have, such as a space, a comma, "/" or "="; ` +
	"use letters, digits, dots, dashes and underscores, and one entry for each subprotocol"

var secretPlaceholder = regexp.MustCompile(`\$\{secret:[^}]*\}`)

// checkSubprotocols validates subprotocols as far as they are written in the spec, and refuses their header.
func (s *spec) checkSubprotocols() error {
	errs := []error{specs.InvalidIf(s.Headers.Has(protocolHeader), "headers",
		`has Sec-WebSocket-Protocol, which a spec cannot set; list its values in subprotocols, such as ["bearer", {"from_env": "NAME"}]`)}
	for i, p := range s.Subprotocols {
		errs = append(errs, s.checkSubprotocol(fmt.Sprintf("subprotocols[%d]", i), p))
	}
	return errors.Join(errs...)
}

// checkSubprotocol validates the entry p in the given field.
func (s *spec) checkSubprotocol(field string, p subprotocol) error {
	text, isWritten := p.Written.Written()
	if p.Template != nil {
		outline, _ := p.Template.Outline()
		text = secretPlaceholder.ReplaceAllString(strings.TrimSpace(outline), "*")
		return errors.Join(s.checkTemplate(field, p.Template), specs.InvalidIf(!httpguts.ValidHeaderFieldName(text), field, invalidSubprotocol))
	}
	_, err := placeholder.ParseText[sendEnv](field, text)
	switch unfilled, ok := errors.AsType[*specs.Error](err); {
	case ok: // a header may go on with the literal text, but that is never a valid subprotocol
		return specs.Invalid(field, unfilled.Problem)
	case !isWritten:
		return nil
	case text == "":
		return specs.Invalid(field, "is empty; remove it")
	}
	return specs.InvalidIf(!httpguts.ValidHeaderFieldName(text), field, invalidSubprotocol)
}

// fillSubprotocols returns the subprotocols to offer in one attempt, whose access token is token. A foreign target gets
// no credentials, so it is offered only those that are plain text.
func (sock *socket) fillSubprotocols(to dialTarget, token string) (offered []string, _ error) {
	to.filler.Values.Token = token
	size := 0
	for i, p := range sock.spec.Subprotocols {
		if _, isWritten := p.Written.Written(); to.foreign && (!isWritten || p.Template != nil) {
			continue
		}
		switch value, err := to.filler.FillEntry(p); {
		case err != nil:
			return nil, fmt.Errorf("set subprotocols[%d]: %w", i, err)
		case size+len(value) > expr.MaxHeadBytes:
			return nil, fmt.Errorf("set subprotocols: %w", expr.ErrHeadTooLarge)
		case httpguts.ValidHeaderFieldName(value):
			offered, size = append(offered, value), size+len(value)
		case value != "":
			return nil, fmt.Errorf("set subprotocols[%d]: its value %s", i, invalidSubprotocol)
		}
	}
	return offered, nil
}
