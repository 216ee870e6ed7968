//go:build integration

package lint

import (
	"io/fs"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// turnsOnKeys matches a command, a program or a list of settings that gives a topic idempotency
// keys in a header. It does not match a sentence about dedup.by=header.
var turnsOnKeys = regexp.MustCompile(`(?m)` +
	`(--config|--add-config|-c) +["']?dedup\.by=header` + // a command
	`|dedup\.by["']?(\] *=| *:|,) *(Value: )?([\w.]+\()?["']?header` + // a program, JSON or YAML
	"|^[ |`]*dedup\\.by=header(`? +\\||  |$)") // a row of a table, or a properties file

// otherKeyConfigs has the files that have a reason for other settings.
var otherKeyConfigs = map[string]string{
	"internal/cluster/metadata/conflicts.go": "the topic of conflicts cannot keep conflicts of its own",
	"internal/tools/verify/load.go":          "it checks partition scope, and sends no conflicts",
}

// With dedup.by=header alone, a conflicting record is acknowledged and lost. So whatever turns keys
// on for users, or shows them how, must name the same settings as --idempotency-keys.
func TestEverythingTurnsOnKeysWithTheRecommendedSettings(t *testing.T) {
	repository, examples := os.DirFS("../.."), 0
	err := fs.WalkDir(repository, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains([]string{".git", "dist", "test", "internal/testutil"}, name):
			return fs.SkipDir
		case !entry.Type().IsRegular() || !isReadByUsers(name) || otherKeyConfigs[name] != "":
			return nil
		}

		text, err := fs.ReadFile(repository, name)
		for paragraph := range strings.SplitSeq(string(text), "\n\n") {
			if !strings.Contains(paragraph, settings.KeyBySetting) || !turnsOnKeys.MatchString(paragraph) {
				continue
			}
			examples++
			if missing := missingKeyConfigs(paragraph); len(missing) > 0 {
				t.Errorf("%s turns on idempotency keys without %v:\n%s", name, missing, paragraph)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if examples < 4 {
		t.Errorf("found %d examples, want at least those of the console, the help, the manual and the HTTP API", examples)
	}
}

var textFile = regexp.MustCompile(`\.(go|js|html|md|txt|ya?ml|tpl|json|sh|properties)$`)

// isReadByUsers reports whether a file is product code, documentation or a Go example.
func isReadByUsers(name string) bool {
	isTest := strings.HasSuffix(name, "_test.go") && !strings.Contains(name, "example")
	return textFile.MatchString(name) && !isTest && !strings.Contains(name, "/testdata/")
}

// missingKeyConfigs returns the settings of --idempotency-keys that a text does not name.
func missingKeyConfigs(text string) (missing []string) {
	recommended := settings.RecommendedKeys()
	for _, name := range slices.Sorted(maps.Keys(recommended)) {
		assignment := regexp.MustCompile(regexp.QuoteMeta(name) + `\W.{0,25}?\b` + recommended[name] + `\b`)
		if !assignment.MatchString(text) {
			missing = append(missing, name+"="+recommended[name])
		}
	}
	return missing
}
