package saved

import (
	"hash/crc32"
	"slices"

	"healer/internal/data/repair/gate"
	"healer/topology"
)

const (
	// rowsAtOnce is how many rows are passed to one call of the callback.
	rowsAtOnce = 2000
	// bytesAtOnce is roughly how much of a file is held in memory. A larger table is read in several passes, each for a part
	// of its keys.
	bytesAtOnce = 64 << 20
)

// ByRow passes all saved versions of a table to each, in batches. All versions of one row come in the same call, in the order
// in which they were saved.
func (f *File) ByRow(table topology.TableName, each func([]gate.Saved) error) error {
	return f.byRow(table, f.bytes[table]/bytesAtOnce+1, each)
}

func (f *File) byRow(table topology.TableName, parts int64, each func([]gate.Saved) error) error {
	for part := range parts {
		rows, err := f.rows(table, func(key string) bool { return int64(crc32.ChecksumIEEE([]byte(key)))%parts == part })
		if err != nil {
			return err
		}
		for some := range slices.Chunk(rows, rowsAtOnce) {
			if err := each(slices.Concat(some...)); err != nil {
				return err
			}
		}
	}
	return nil
}

// rows returns the versions of each wanted key.
func (f *File) rows(table topology.TableName, wanted func(key string) bool) (rows [][]gate.Saved, err error) {
	index := map[string]int{}
	err = f.Each(table, func(v gate.Saved) error {
		key := v.Key.ID()
		if i, known := index[key]; known {
			rows[i] = append(rows[i], v)
		} else if wanted(key) {
			index[key] = len(rows)
			rows = append(rows, []gate.Saved{v})
		}
		return nil
	})
	return rows, err
}
