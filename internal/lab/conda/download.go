package conda

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"github.com/cenkalti/backoff/v5"
)

const (
	// largest limits a package: the largest that a server needs has 15 MB.
	largest = 256 << 20
	// tries are for networks that fail for a moment.
	tries = 5
)

// Downloader fetches packages and keeps them for its own life: environments share most of
// their packages. One goroutine at a time may use it.
type Downloader struct {
	Client *http.Client
	// Locate returns the address of a channel. It is asked once, and only if something is missing.
	Locate func(ctx context.Context, channel string) (string, error)

	channels map[string]*url.URL
	kept     map[string][]byte
}

// get returns the content of a package, which has the hash that the list names.
func (d *Downloader) get(ctx context.Context, p Package) ([]byte, error) {
	if data, ok := d.kept[p.SHA256]; ok {
		return data, nil
	}
	if d.kept == nil {
		d.channels, d.kept = map[string]*url.URL{}, map[string][]byte{}
	}
	channel, err := d.channel(ctx, p.Channel)
	if err != nil {
		return nil, err
	}
	// The rest of the address may hold a password or a token.
	what := fmt.Sprintf("download %s/%s from %s", p.Channel, p.File, channel.Host)
	data, err := backoff.Retry(ctx, func() ([]byte, error) { return d.once(ctx, channel.JoinPath(p.File)) }, backoff.WithMaxTries(tries))
	if failed, ok := errors.AsType[*url.Error](err); ok {
		err = failed.Err
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", what, err)
	}
	if sum := sha256.Sum256(data); hex.EncodeToString(sum[:]) != p.SHA256 {
		return nil, fmt.Errorf("%s: the content has the hash %x, and the list says %s", what, sum, p.SHA256)
	}
	d.kept[p.SHA256] = data
	return data, nil
}

func (d *Downloader) channel(ctx context.Context, name string) (*url.URL, error) {
	if known := d.channels[name]; known != nil {
		return known, nil
	}
	address, err := d.Locate(ctx, name)
	if err != nil {
		return nil, err
	}
	d.channels[name], err = url.Parse(address)
	return d.channels[name], err
}

// once makes one request. Its error is permanent when another would not go better.
func (d *Downloader) once(ctx context.Context, from *url.URL) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, from.String(), http.NoBody)
	if err != nil {
		return nil, backoff.Permanent(err)
	}
	resp, err := d.Client.Do(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		err := errors.New(resp.Status)
		if resp.StatusCode == http.StatusTooManyRequests || resp.StatusCode >= http.StatusInternalServerError {
			return nil, err
		}
		return nil, backoff.Permanent(err)
	}
	data, err := io.ReadAll(io.LimitReader(resp.Body, largest+1))
	if err == nil && len(data) > largest {
		err = backoff.Permanent(fmt.Errorf("more than %d MB", largest>>20))
	}
	return data, err
}
