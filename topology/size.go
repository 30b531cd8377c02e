package topology

import "fmt"

// SizeText formats a number of bytes in the largest unit that fits. From 1 KiB up it adds the exact number, so that two sizes
// can be compared: "1.5 KiB (1536 bytes)".
func SizeText[N ~int64 | ~uint64](n N) string {
	unit, v := "", float64(n)
	for _, u := range []string{"KiB", "MiB", "GiB", "TiB"} {
		if v < 1024 {
			break
		}
		unit, v = u, v/1024
	}
	switch {
	case unit != "":
		return fmt.Sprintf("%.1f %s (%d bytes)", v, unit, n)
	case n == 1:
		return "1 byte"
	}
	return fmt.Sprintf("%d bytes", n)
}
