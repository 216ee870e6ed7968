//go:build integration

package command

import (
	"fmt"
	"go/constant"
	"go/types"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"text/template"
	"time"

	"github.com/oncemq/oncemq/internal/base/humanize"
	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/testutil/docgen"
)

// The template names each limit by its Go constant or its setting. It must have a row for every limit
// that the log can name as shared.
func TestReferenceLimits(t *testing.T) {
	source := docgen.NewSource(t)
	unlisted := slices.Clone(sharedlimit.All())
	var page strings.Builder
	err := template.Must(template.New("limits.tmpl").Funcs(template.FuncMap{
		"shared": func(name string) (sharedlimit.Limit, error) {
			i := slices.IndexFunc(unlisted, func(l sharedlimit.Limit) bool { return l.Name == name })
			if i < 0 {
				return sharedlimit.Limit{}, fmt.Errorf("unknown or repeated shared limit %q", name)
			}
			limit := unlisted[i]
			unlisted = slices.Delete(unlisted, i, i+1)
			return limit, nil
		},
		"advice": formatRemedy,
		"const": func(name string) (int64, error) {
			declared, err := source.Lookup(name)
			if err != nil {
				return 0, err
			}
			return strconv.ParseInt(constant.ToInt(declared.(*types.Const).Val()).String(), 10, 64)
		},
		"default": func(name string) (int64, error) {
			s, err := settings.Broker(name)
			if err != nil {
				return 0, err
			}
			return strconv.ParseInt(s.Default, 10, 64)
		},
		"times":   func(a, b int64) int64 { return a * b },
		"plus":    func(a, b int64) int64 { return a + b },
		"count":   humanize.Int,
		"bytes":   exactBytes,
		"seconds": func(n int64) string { return fmt.Sprint(time.Duration(n).Seconds(), " s") },
	}).ParseFiles("testdata/limits.tmpl")).Execute(&page, nil)
	if err != nil {
		t.Fatal(err)
	}
	if len(unlisted) > 0 {
		t.Errorf("testdata/limits.tmpl lacks these shared limits: %q", unlisted)
	}
	docgen.Check(t, referenceDir+"limits.md", "limits", page.String())
}

var codeInRemedy = regexp.MustCompile(`\w+(\.\w+)+|oncemq \w+ \w+`)

// formatRemedy returns a limit's remedy as a sentence, with its settings and commands as code.
func formatRemedy(l sharedlimit.Limit) string {
	return strings.ToUpper(l.Remedy[:1]) + codeInRemedy.ReplaceAllString(l.Remedy[1:], "`$0`") + "."
}

// exactBytes formats a size in the largest unit that needs no rounding.
func exactBytes(n int64) string {
	units := []string{"bytes", "KiB", "MiB", "GiB"}
	for n%1024 == 0 && len(units) > 1 {
		n, units = n/1024, units[1:]
	}
	return humanize.Int(n) + " " + units[0]
}
