// Package apply applies the lost node's transactions on a laggard, each exactly once, as fast as the laggard takes them: by
// programs and COPY where nothing can conflict, row by row where something may.
package apply
