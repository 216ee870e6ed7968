package deadletter

import (
	"fmt"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
)

func TestTopicThatTakesNoFailuresSaysWhy(t *testing.T) {
	for _, c := range []struct{ name, setting, value, want string }{
		{"dlq.a", "dedup.by", "header", "<nil>"},
		{"dlq.a", "dedup.by", "key", "dedup.by=key would drop"},
		{"dlq.a", "dedup.by", "content", "dedup.by=content would drop"},
		{"dlq.a", settings.DeadLetterQueueSetting, "false", settings.DeadLetterQueueSetting},
		{"dlq.a", "mirror:source", "source", "mirror"},
		{"payments", "dedup.by", "none", "errors.deadletterqueue.topic.name.prefix"},
		{metadata.OffsetsTopic, "dedup.by", "none", "internal"},
	} {
		topic := &metadata.Topic{Name: c.name, Settings: metadata.Settings{settings.DeadLetterQueueSetting: "true"}}
		topic.Settings[c.setting] = c.value
		if got := fmt.Sprint(checkTarget(new(settings.Defaults()), topic)); !strings.Contains(got, c.want) {
			t.Errorf("%s with %s=%s: error = %s, want %q", c.name, c.setting, c.value, got, c.want)
		}
	}
}
