package admin

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
)

func TestConcurrentChangesCannotCombineTopicScopeWithContent(t *testing.T) {
	node := fakenode.New()
	if err := node.Finalize(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
	parser := configParser{layers: func(*metadata.View) settings.Layers { return nil }}
	validated := func(name, value string) metadata.Change {
		edit := parser.edit(&alteration{target: configTarget{topic: new(metadata.Topic)}}, node.Topics())
		edit.apply(kmsg.IncrementalAlterConfigOpSet, name, &value)
		edit.finish()
		return edit.change
	}
	scope, content := validated("dedup.scope", "topic"), validated("dedup.by", "content")
	for _, order := range [][2]metadata.Change{{scope, content}, {content, scope}} {
		first, err := order[0].Apply(nil)
		if err != nil {
			t.Fatal(err)
		}
		if both, err := order[1].Apply(first); !errors.Is(err, metadata.ErrInvalidSetting) {
			t.Errorf("after %v: settings %v and error %v, want a rejection", first, both, err)
		}
	}
}
