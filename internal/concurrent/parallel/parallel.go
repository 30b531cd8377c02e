// Package parallel makes calls at the same time, so that their round trips overlap.
//
// Unlike an errgroup it lets all calls end when one fails, because interrupting a call would close its
// connection, and its error does not depend on which call was the quickest.
package parallel

import (
	"cmp"
	"sync"
)

// Each calls fn for all items, and returns the error of the first item that has one, as a loop would.
func Each[T any](items []T, fn func(i int, item T) error) error {
	return cmp.Or(Errors(items, fn)...)
}

// All is Each for different functions.
func All(fns ...func() error) error {
	return Each(fns, func(_ int, fn func() error) error { return fn() })
}

// Errors calls fn for all items, and returns the error of each.
func Errors[T any](items []T, fn func(i int, item T) error) []error {
	errs := make([]error, len(items))
	var calls sync.WaitGroup
	for i, item := range items {
		calls.Go(func() { errs[i] = fn(i, item) })
	}
	calls.Wait()
	return errs
}
