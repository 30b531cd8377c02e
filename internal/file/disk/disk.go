// Package disk checks whether a directory is writable, and how much free space a server has for its WAL.
package disk

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
)

// room is the size of the test file. A smaller one could succeed on a disk that has only a few free blocks left.
const room = 256 << 10

// Writable returns an error if no file can be written to the directory. It writes a test file, because the free space alone
// does not reveal quotas, a lack of inodes, or a file system that has become read-only.
func Writable(dir string) error {
	f, err := os.CreateTemp(dir, ".probe-*")
	if err == nil {
		removed := os.Remove(f.Name()) // remove it first, so that nothing is left if the process is killed
		_, err = f.Write(make([]byte, room))
		err = cmp.Or(err, f.Close(), removed)
	}
	if path, ok := errors.AsType[*fs.PathError](err); ok {
		return path.Err // without the random name
	}
	return err
}
