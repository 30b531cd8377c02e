// Package disk finds out whether files can be written, and how much room a server has for its WAL.
package disk

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
)

// room is how much has to fit: a disk with a few free blocks is full again at once.
const room = 256 << 10

// Writable returns why nothing can be stored in a directory. It writes a file, because the free space
// says nothing of quotas, inodes, or a file system that has turned read-only.
func Writable(dir string) error {
	f, err := os.CreateTemp(dir, ".probe-*")
	if err == nil {
		removed := os.Remove(f.Name()) // first, so that a kill leaves nothing behind
		_, err = f.Write(make([]byte, room))
		err = cmp.Or(err, f.Close(), removed)
	}
	if path, ok := errors.AsType[*fs.PathError](err); ok {
		return path.Err // without the random name
	}
	return err
}
