package api

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"strings"

	"healer/topology"
)

// maxRequest bounds the body of a request that changes something.
const maxRequest = 16 << 10

// TokenSource returns the token that allows a request to change something; empty
// when none is configured. It is called for every such request, so that a new token
// is used without a restart.
type TokenSource func() (string, error)

// How a request that changes something is authenticated.
const (
	ByToken       = "token"
	ByCertificate = "certificate"
)

// authorizer decides whether a request may change something. If neither a token nor
// certificates are configured, none may.
type authorizer struct {
	token TokenSource
	// valid reports whether a client's certificates allow changes; nil when none do.
	valid func([]*x509.Certificate) bool
}

func authorizerOf(o Options) authorizer {
	a := authorizer{token: o.Token}
	if o.TLS != nil {
		a.valid = o.TLS.Vouched
	}
	return a
}

// methods lists how requests can be authenticated. A token counts even if it cannot be
// read.
func (a authorizer) methods() []string {
	out := []string{}
	if want, err := a.wantToken(); err != nil || want != "" {
		out = append(out, ByToken)
	}
	if a.valid != nil {
		out = append(out, ByCertificate)
	}
	return out
}

// wantToken is the token that requests need; empty when none is configured.
func (a authorizer) wantToken() (string, error) {
	if a.token == nil {
		return "", nil
	}
	return a.token()
}

// denial is why a request is refused.
type denial struct {
	status           int
	code, text, hint string
}

// authorize returns how the request is authenticated, or why it may not change anything.
func (a authorizer) authorize(r *http.Request) (by string, denied *denial) {
	hasCert := a.valid != nil && r.TLS != nil && len(r.TLS.PeerCertificates) > 0
	if hasCert && a.valid(r.TLS.PeerCertificates) {
		return ByCertificate, nil
	}
	want, err := a.wantToken()
	switch {
	case err != nil:
		return "", &denial{
			http.StatusServiceUnavailable, "token_unreadable", "the API's token cannot be read: " + err.Error(),
			"make the file of `api.token_file` readable for the agent",
		}
	case want == "" && a.valid == nil:
		return "", &denial{
			http.StatusForbidden, "steering_off", "changes are refused: the agents have neither a token nor a CA for operators' certificates",
			"set `api.token_file`, or `api.tls.client_ca_file`, for all agents: `healer secure` makes a token",
		}
	case want != "" && hasToken(r, want):
		return ByToken, nil
	case hasCert && r.Header.Get("Authorization") == "":
		return "", &denial{
			http.StatusUnauthorized, "certificate_wrong", "the client certificate is not an operator's certificate, or is no longer valid",
			"use a client certificate that is signed by the CA in the agents' `api.tls.client_ca_file`",
		}
	case want == "":
		return "", &denial{
			http.StatusUnauthorized, "certificate_missing", "the request has no client certificate",
			"use a client certificate that is signed by the CA in the agents' `api.tls.client_ca_file`",
		}
	default:
		return "", &denial{
			http.StatusUnauthorized, "token_wrong", "the request has no token, or a wrong one",
			"send `Authorization: Bearer TOKEN` with the content of the agents' `api.token_file`",
		}
	}
}

// require passes only those requests to next that may change something.
func (a authorizer) require(next http.Handler) http.Handler {
	// A page in a browser with an operator's certificate could send requests, too.
	browsers := http.NewCrossOriginProtection()
	browsers.SetDenyHandler(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		problem(w, http.StatusForbidden, "cross_origin", "the request comes from another website", "use the agent's own console, or the command line")
	}))
	return browsers.Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		by, denied := a.authorize(r)
		if denied != nil {
			if denied.status == http.StatusUnauthorized {
				w.Header().Set("WWW-Authenticate", "Bearer")
			}
			problem(w, denied.status, denied.code, denied.text, denied.hint)
			return
		}
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), authenticatedKey{}, by)))
	}))
}

// authenticatedKey is the key in a request's context for how it was authenticated.
type authenticatedKey struct{}

func authenticatedBy(r *http.Request) string {
	by, _ := r.Context().Value(authenticatedKey{}).(string) // empty for requests that need no authentication
	return by
}

// hasToken reports whether the request has the token. It compares in constant time.
func hasToken(r *http.Request, want string) bool {
	got, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	a, b := sha256.Sum256([]byte(got)), sha256.Sum256([]byte(want))
	return ok && subtle.ConstantTimeCompare(a[:], b[:]) == 1
}

// change serves a request that changes something: it reads an In strictly, calls do, and
// answers with the result. An error of do refuses the request: a *topology.Fault has the
// code and the remedy.
func change[In, Out any](a authorizer, do func(*http.Request, In) (Out, error)) http.Handler {
	return a.require(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var in In
		if err := readBody(w, r, &in); err != nil {
			var large *http.MaxBytesError
			if errors.As(err, &large) {
				problem(w, http.StatusRequestEntityTooLarge, "body_too_large", err.Error(), fmt.Sprintf("send at most %d bytes", maxRequest))
				return
			}
			problem(w, http.StatusBadRequest, "bad_request", err.Error(), "send one JSON object, as described in docs/operating/operations.md")
			return
		}
		out, err := do(r, in)
		if err != nil {
			code, hint := "refused", ""
			var f *topology.Fault
			if errors.As(err, &f) {
				code, hint = f.Code, f.Hint
				if f.Err != nil {
					err = f.Err
				}
			}
			problem(w, http.StatusUnprocessableEntity, code, err.Error(), hint)
			return
		}
		respond(w, http.StatusOK, out)
	}))
}

func readBody(w http.ResponseWriter, r *http.Request, into any) error {
	if t, _, err := mime.ParseMediaType(r.Header.Get("Content-Type")); err != nil || t != "application/json" {
		return fmt.Errorf("the request's content type is %q: use application/json", r.Header.Get("Content-Type"))
	}
	dec := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxRequest))
	dec.DisallowUnknownFields()
	if err := dec.Decode(into); err != nil {
		return fmt.Errorf("the request body cannot be read: %w", err)
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return errors.New("the request body has more than one JSON object")
	}
	return nil
}

// Problem is the body of an answer that refuses a request.
type Problem struct {
	// Code is stable, Error for a person, and Hint says what to do.
	Code  string `json:"code"`
	Error string `json:"error"`
	Hint  string `json:"hint,omitempty"`
}

func problem(w http.ResponseWriter, status int, code, text, hint string) {
	if a, ok := w.(*answer); ok {
		a.problem = code
	}
	respond(w, status, Problem{Code: code, Error: text, Hint: hint})
}

func respond(w http.ResponseWriter, status int, v any) {
	body, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		plain(w, http.StatusInternalServerError, "the answer cannot be encoded: "+err.Error()+"\n")
		return
	}
	head(w, status, "application/json")
	_, _ = w.Write(append(body, '\n')) // an error means that the client has gone
}
