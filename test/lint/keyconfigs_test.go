//go:build integration

package lint

import (
	"fmt"
	"os"
	"regexp"
	"testing"

	"github.com/oncemq/oncemq/internal/base/settings"
)

// The console fills in the defaults of idempotency keys itself, for topics that do not exist yet.
func TestConsoleHasTheBrokersKeySettings(t *testing.T) {
	source, err := os.ReadFile("../../internal/httpserver/webui/page/lib/key_configs.js")
	if err != nil {
		t.Fatal(err)
	}

	earlier := settings.WithEarlierDefaults(nil)
	current := map[string]string{}
	before := map[string]string{}
	for _, name := range []string{settings.KeyConflictSetting, settings.KeyHeaderMatchSetting, settings.KeyMissingSetting, settings.KeyScopeSetting} {
		s, _ := settings.Topic(name)
		current[name] = s.Default
		before[name] = s.TopicDefault(earlier)
	}

	for table, want := range map[string]map[string]string{
		"keyDefaults":        current,
		"earlierKeyDefaults": before,
		"protections":        settings.TopicKeys(earlier).MissingProtections(),
	} {
		body := regexp.MustCompile(`const ` + table + ` = \{[^}]*\}`).Find(source)
		got := map[string]string{}
		for _, pair := range regexp.MustCompile(`"(.+)": "(.+)"`).FindAllSubmatch(body, -1) {
			got[string(pair[1])] = string(pair[2])
		}
		if fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("%s = %v, want %v", table, got, want)
		}
	}
}
