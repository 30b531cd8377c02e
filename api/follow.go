package api

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"healer/events"
)

// maxEvent bounds a line of a stream: an event has 64 KiB at most.
const maxEvent = 1 << 20

// FollowEvents reads the events since from, and then each new one, from the agent at addr, a
// host:port. connected is called when the stream begins, take for every event in the order in
// which they come; one may come twice. It returns when ctx or the stream ends, always with an
// error.
func FollowEvents(ctx context.Context, client *http.Client, addr string, from time.Time, connected func(), take func(events.Event)) error {
	at := "http://" + addr + "/v1/events?from=" + url.QueryEscape(from.UTC().Format(time.RFC3339))
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, at, http.NoBody)
	if err != nil {
		return fmt.Errorf("address %q: %w", addr, err)
	}
	res, err := client.Do(req)
	if err != nil {
		return err
	}
	if res.StatusCode != http.StatusOK {
		answer, _ := io.ReadAll(io.LimitReader(res.Body, maxRequest))
		return errors.Join(refusal(addr, res.Status, answer), res.Body.Close())
	}
	connected()
	lines := bufio.NewScanner(res.Body)
	lines.Buffer(nil, maxEvent)
	for lines.Scan() {
		data, is := bytes.CutPrefix(lines.Bytes(), []byte("data: "))
		if !is {
			continue // a comment, or a field that the data has as well
		}
		e, err := events.Decode(data)
		if err != nil {
			return errors.Join(fmt.Errorf("the agent at %s sent an invalid event (check that it runs the same version of Healer as this program): %w", addr, err), res.Body.Close())
		}
		take(e)
	}
	err = errors.Join(lines.Err(), res.Body.Close())
	if err == nil {
		err = io.ErrUnexpectedEOF
	}
	return fmt.Errorf("the event stream of %s was cut off: %w", addr, err)
}
