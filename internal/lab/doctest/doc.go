// Package doctest has the tests that hold the manual and the source to each other. With -args -rewrite they write the pages
// that come from the registry of codes.
package doctest
