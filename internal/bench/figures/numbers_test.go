package figures

import (
	"cmp"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

var (
	// notProse matches commands, code, the targets of links, and versions of three parts.
	notProse = regexp.MustCompile("(?m)^    .*|`[^`]*`|\\]\\([^)]*\\)|\\d+\\.\\d+\\.\\d+")
	// quantity captures a number, its decimals and its unit.
	quantity = regexp.MustCompile(`\b(\d+(?:,\d{3})*(?:\.(\d+))?)(?:\s?((?:µs|ms|s|seconds?|times|MiB|MB)\b|%))?`)
	// titleUnit finds the unit in the title of a column or row.
	titleUnit = regexp.MustCompile(`(?:^| )(ms|s|MiB|MB|%)(?:$|[ ,:])`)
)

// number is one in a page. A time is in seconds, and a ratio has no unit.
type number struct {
	text, unit string
	// step is the value of its last digit.
	value, step float64
}

// numbers returns those of a text; unit is that of the ones that have none.
func numbers(text, unit string) (all []number) {
	for _, m := range quantity.FindAllStringSubmatch(notProse.ReplaceAllString(text, ""), -1) {
		n := number{m[0], cmp.Or(m[3], unit), must(strconv.ParseFloat(strings.ReplaceAll(m[1], ",", ""), 64)), math.Pow10(-len(m[2]))}
		if scale, ok := map[string]float64{"µs": 1e-6, "ms": 1e-3, "second": 1, "seconds": 1}[n.unit]; ok {
			n.unit, n.value, n.step = "s", n.value*scale, n.step*scale
		}
		if n.unit == "times" {
			n.unit = ""
		}
		all = append(all, n)
	}
	return all
}

// among reports whether n is one of the numbers, or one of them rounded.
func (n number) among(all []number) bool {
	return slices.ContainsFunc(all, func(o number) bool { return o.unit == n.unit && math.Abs(o.value-n.value) <= n.step*0.5001 })
}

// tabled returns the numbers of a page's measured tables.
func tabled(page string) (all []number) {
	unitOf := func(title string) string { return strings.Trim(titleUnit.FindString(title), " ,:") }
	for _, block := range measured.FindAllString(page, -1) {
		var titles []string
		for line := range strings.Lines(block) {
			cells := strings.Split(line, "|")
			if len(cells) != len(titles) {
				titles = cells
				continue
			}
			for i := 1; i < len(cells); i++ {
				unit := cmp.Or(unitOf(titles[i]), unitOf(cells[1]))
				if strings.Contains(titles[i], "ratio") || strings.Contains(titles[i], "times") {
					unit = ""
				}
				all = append(all, numbers(cells[i], unit)...)
			}
		}
	}
	return all
}

// unbacked returns the rows with numbers outside a page's measured tables, and the quantities with decimals in its text.
// Whole numbers in the text are taken for the conditions of a run.
func unbacked(page string) (found []string) {
	rest := measured.ReplaceAllString(page, "")
	for line := range strings.Lines(rest) {
		if strings.HasPrefix(line, "|") && len(numbers(line, "")) > 0 {
			found = append(found, strings.TrimSpace(line))
		}
	}
	for _, n := range numbers(rest, "") {
		if n.unit != "" && strings.Contains(n.text, ".") {
			found = append(found, n.text)
		}
	}
	return found
}

// headlines returns the numbers that have decimals or a unit, or fill a cell. The others count nodes, rows and runs.
func headlines(section string) []number {
	return slices.DeleteFunc(numbers(section, ""), func(n number) bool {
		return !strings.ContainsAny(n.text, ". %smM") && (n.value >= 1000 || !strings.Contains(section, "| "+n.text+" |"))
	})
}

const sample = "<!-- bench-a -->\n| | p50 ms | Patroni s | ratio |\n|---|---|---|---|\n| kill, 80 ms apart | 884 | 20.27 | 45 |\n<!-- end bench-a -->\n"

func TestUnbackedFiguresAreFound(t *testing.T) {
	t.Parallel()
	for more, want := range map[string][]string{
		"It runs for 20 s on 2 cores, with PgBouncer 1.18 and `delay = 0.2 s`.": nil,
		"| a [row](a.md#n1) | without figures |":                                nil,
		"It takes 0.88\ns, and 20.3 %.":                                         {"0.88\ns", "20.3 %"},
		"| runs |\n|---|\n| 50 |":                                               {"| 50 |"},
		"<!-- other -->\n| 884 |\n<!-- end other -->":                           {"| 884 |"},
	} {
		if got := unbacked(sample + more); !slices.Equal(got, want) {
			t.Errorf("%q: %q, want %q", more, got, want)
		}
	}
}

func TestHeadlinesMayBeRounded(t *testing.T) {
	t.Parallel()
	for headline, want := range map[string]bool{
		"0.88 s": true, "20 seconds": true, "80 ms": true, "45 times": true, "| 45 |": true,
		"0.62 s": false, "884 s": false, "21 s": false, "45 s": false, "20 times": false, "| 46 |": false, "5.1": false,
	} {
		all := headlines("With 3 nodes, 10,000 rows and ACE 2.1.1: " + headline)
		if len(all) != 1 || all[0].among(tabled(sample)) != want {
			t.Errorf("%q is read as %v; want one figure, and in the table: %t", headline, all, want)
		}
	}
}
