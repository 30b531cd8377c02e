package merge

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"healer/internal/codes"
	"healer/internal/data/compare/rowsync/bykey"
)

// replacedRows is the file for versions that lost to a later write of the same key on the other side. Their contents exist
// nowhere else, and only the operator may see them. So they go into a file that only the user can read, and never into logs or
// the command's output.
type replacedRows struct {
	File string `json:"file"`
	Rows int    `json:"rows"`

	file *os.File
}

// replacedRow is a line of the file.
type replacedRow struct {
	Table string `json:"table"`
	// Node is the node that had the version, and Author its origin.
	Node   string     `json:"node"`
	Author string     `json:"author,omitempty"`
	At     *time.Time `json:"at,omitempty"`
	// Row has the text of each column, so that jsonb_populate_record makes a row of it.
	Row map[string]*string `json:"row"`
}

// openReplacedRows checks that the file is writable, before anything is replaced. The file is only created with its first row.
func openReplacedRows(path string) (*replacedRows, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	f, err := appendTo(path, 0)
	if errors.Is(err, fs.ErrNotExist) {
		f, err = os.CreateTemp(filepath.Dir(path), filepath.Base(path))
		if err == nil {
			err = os.Remove(f.Name())
		}
	}
	if err == nil {
		err = f.Close()
	}
	if err != nil {
		return nil, codes.New("no_file").Errorf("cannot write the file in which replaced rows are saved: %w", err)
	}
	return &replacedRows{File: path}, nil
}

func appendTo(path string, flags int) (*os.File, error) {
	return os.OpenFile(path, os.O_APPEND|os.O_WRONLY|flags, 0o600)
}

// keep appends rows, and returns when they are on the disk.
func (r *replacedRows) keep(rows []bykey.Replaced) (err error) {
	if r.file == nil {
		r.file, err = appendTo(r.File, os.O_CREATE)
		if err != nil {
			return err
		}
		if err := r.file.Chmod(0o600); err != nil {
			return err
		}
	}
	enc := json.NewEncoder(r.file)
	enc.SetEscapeHTML(false)
	for _, row := range rows {
		line := replacedRow{Table: row.Table.String(), Node: row.Lost.Node, Author: row.Lost.Author, At: known(row.Lost.At), Row: map[string]*string{}}
		for i, c := range row.Columns {
			line.Row[c] = nil
			if row.Values[i] != nil {
				text := string(row.Values[i])
				line.Row[c] = &text
			}
		}
		if err := enc.Encode(line); err != nil {
			return err
		}
		r.Rows++
	}
	return r.file.Sync()
}

func (r *replacedRows) close() error {
	if r.file == nil {
		return nil
	}
	return r.file.Close()
}
