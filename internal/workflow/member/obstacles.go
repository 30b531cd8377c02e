package member

import (
	"context"
	"errors"
	"slices"
	"strings"
)

// obstacles lists everything that keeps a plan from starting, so that an operator can fix it all before the next attempt.
type obstacles []error

func (o obstacles) Error() string {
	texts := make([]string, len(o))
	for i, err := range o {
		texts[i] = err.Error()
	}
	return strings.Join(texts, "; ")
}

func (o obstacles) Unwrap() []error { return o }

// Each lets a command show each one with its own remedy.
func (o obstacles) Each() []error { return o }

// Obstacles joins errors like errors.Join, but into one flat list without duplicates.
func Obstacles(errs ...error) error {
	var all obstacles
	for _, err := range errs {
		each := []error{err}
		if inner, several := errors.AsType[obstacles](err); several {
			each = inner
		}
		for _, e := range each {
			if e != nil && !slices.ContainsFunc(all, func(had error) bool { return had.Error() == e.Error() }) {
				all = append(all, e)
			}
		}
	}
	switch len(all) {
	case 0:
		return nil
	case 1:
		return all[0]
	}
	return all
}

// every runs checks that do not depend on each other, and returns all that they find.
func every(ctx context.Context, checks ...func(context.Context) error) (found error) {
	for _, check := range checks {
		found = Obstacles(found, check(ctx))
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return found
}
