// Package secretfile reads files with secrets, and refuses those that others can read or change. It
// imports only the standard library and textfile.
package secretfile

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"syscall"

	"healer/internal/file/textfile"
)

// maxBytes is the largest size of such a file.
const maxBytes = 64 << 10

// Read returns the text of a file that only its owner can access. A file of root may be readable by
// its group, as PostgreSQL allows for its server's key. An error has a remedy, and never shows the
// content. The text is decoded by textfile.
func Read(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if err := private(path, info); err != nil {
		return nil, err
	}
	if info.Size() > maxBytes {
		return nil, fmt.Errorf("%s has %d bytes, which is too large for a file with a secret", path, info.Size())
	}
	raw, err := io.ReadAll(io.LimitReader(f, maxBytes))
	if err != nil {
		return nil, err
	}
	return textfile.DecodeFile(path, raw)
}

// ReadWord returns the only word in such a file.
func ReadWord(path string) (string, error) {
	text, err := Read(path)
	if err != nil {
		return "", err
	}
	word := strings.TrimSpace(string(text))
	if word == "" || strings.ContainsAny(word, "\r\n") {
		return "", fmt.Errorf("%s must contain exactly one line, with the secret", path)
	}
	return word, nil
}

func private(path string, info fs.FileInfo) error {
	if !info.Mode().IsRegular() {
		return fmt.Errorf("%s is not a regular file", path)
	}
	open := info.Mode().Perm() & 0o077
	if stat, ok := info.Sys().(*syscall.Stat_t); ok && stat.Uid == 0 {
		open &^= 0o040
	}
	if open != 0 {
		return fmt.Errorf("%s has mode %04o, which lets other users access it: chmod 0600 %[1]s", path, info.Mode().Perm())
	}
	return nil
}
