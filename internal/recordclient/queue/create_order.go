package queue

import (
	"strings"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/settings"
)

// requestedConfigs returns Configs with the setting that Ordered stands for.
func (s Spec) requestedConfigs() map[string]string {
	if !s.Ordered {
		return s.Configs
	}
	return merge(map[string]string{settings.ShareOrderSetting: settings.OrderByKey}, s.Configs)
}

// ordered reports whether the group has share.order=key once the plan is carried out.
func (p *plan) ordered() bool {
	return merge(p.group.effective, p.set)[settings.ShareOrderSetting] == settings.OrderByKey
}

// checkOrder fails unless a queue that is asked to be ordered will be. A warning would not do, because
// nothing else shows that records overtake each other.
func (q *Queue) checkOrder(p *plan, spec Spec) error {
	const setting = settings.ShareOrderSetting
	_, known := p.group.effective[setting]

	switch {
	case !spec.Ordered:
	case !known:
		return adminclient.ErrNoOrderedQueues
	case spec.requestedConfigs()[setting] != settings.OrderByKey:
		return errorOf(ErrInvalid, "an ordered queue cannot have another %s than %s", setting, settings.OrderByKey)
	case !p.ordered():
		return errorOf(ErrUnsuitable, "the group has %s=%s; to change that, run `oncemq group alter %s --config %[1]s=%[4]s`",
			setting, p.kept[setting], q.Group, settings.OrderByKey)
	}

	if p.set[setting] == settings.OrderByKey && len(topicsOf(p.positions)) > 0 {
		q.warnf("the group has read records without an order; a partition delivers no new ones until those are finished")
	}
	if p.ordered() && len(p.compacted) > 0 {
		q.warnf("compaction in %s deletes a failed or waiting record once its key has a later one, and the queue cannot deliver it then; "+
			"an ordered queue needs cleanup.policy=delete to get every record", strings.Join(p.compacted, ", "))
	}
	return nil
}

// warnIfPaused covers a pause that has outlasted an earlier group of the same name.
func (q *Queue) warnIfPaused(p *plan) {
	if p.group.effective[settings.SharePausedSetting] == "true" {
		q.warnf("the group is paused; `oncemq group resume %s` restarts it", q.Group)
	}
}
