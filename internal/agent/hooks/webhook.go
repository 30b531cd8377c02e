package hooks

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"healer/events"
	"healer/internal/file/secretfile"
)

// minSecret is the minimum length of a secret in bytes, according to Standard Webhooks.
const minSecret = 24

// webhook is a hook that posts to a URL, signed according to https://www.standardwebhooks.com.
type webhook struct {
	url, secrets string
	client       *http.Client
	now          func() time.Time
}

func newWebhook(url, secrets string) (*webhook, error) {
	if _, err := readSecrets(secrets); err != nil {
		return nil, err
	}
	return &webhook{url: url, secrets: secrets, now: time.Now, client: newClient()}, nil
}

func newClient() *http.Client {
	return &http.Client{
		Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true},
		// Redirects are not followed, because a body is signed for one receiver or contains that receiver's key.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// run posts the event.
func (w *webhook) run(ctx context.Context, e events.Event, _ int) error {
	body, err := e.Encode()
	if err != nil {
		return err
	}
	keys, err := readSecrets(w.secrets) // read each time, so that they may be replaced
	if err != nil {
		return err
	}
	at := strconv.FormatInt(w.now().Unix(), 10)
	return post(ctx, w.client, w.url, http.Header{
		"Content-Type": {"application/cloudevents+json"},
		"Webhook-Id":   {e.ID}, "Webhook-Timestamp": {at}, "Webhook-Signature": {signatures(keys, e.ID, at, body)},
	}, body)
}

// post sends a body. An answer 2xx means success.
func post(ctx context.Context, client *http.Client, url string, header http.Header, body []byte) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return withoutURL(err)
	}
	req.Header = header
	req.Header.Set("User-Agent", "healer")
	res, err := client.Do(req)
	if err != nil {
		return withoutURL(err)
	}
	defer func() { _ = res.Body.Close() }()
	if res.StatusCode/100 == 2 {
		return nil
	}
	answer, _ := io.ReadAll(io.LimitReader(res.Body, maxShown)) // a part of it is enough
	return fmt.Errorf("the webhook receiver returned %s: %s", res.Status, shorten(string(answer), maxShown))
}

// withoutURL removes the URL from an error, because its path may be a secret.
func withoutURL(err error) error {
	if u := (*url.Error)(nil); errors.As(err, &u) {
		return u.Err
	}
	return err
}

// signatures signs the message with every key, so that the receiver can use either the old or the new one during a key
// rotation.
func signatures(keys [][]byte, id, at string, body []byte) string {
	var all []string
	for _, k := range keys {
		mac := hmac.New(sha256.New, k)
		mac.Write([]byte(id + "." + at + "."))
		mac.Write(body)
		all = append(all, "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))
	}
	return strings.Join(all, " ")
}

// readSecrets reads a file with one secret on each line. A secret that begins with whsec_ is base64-encoded.
func readSecrets(path string) ([][]byte, error) {
	text, err := secretfile.Read(path)
	if err != nil {
		return nil, err
	}
	var keys [][]byte
	for i, line := range strings.Split(string(text), "\n") {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		key := []byte(line)
		if b64, found := strings.CutPrefix(line, "whsec_"); found {
			key, err = base64.StdEncoding.DecodeString(b64)
			if err != nil {
				return nil, fmt.Errorf("%s: line %d: the text after whsec_ is not valid base64", path, i+1)
			}
		}
		if len(key) < minSecret {
			return nil, fmt.Errorf("%s: the secret on line %d has only %d bytes, but needs at least %d; create one with `openssl rand -hex 32`",
				path, i+1, len(key), minSecret)
		}
		keys = append(keys, key)
	}
	if len(keys) == 0 {
		return nil, fmt.Errorf("%s contains no secret", path)
	}
	return keys, nil
}
