package admin

import (
	"fmt"
	"maps"
	"slices"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

const (
	topicPolicy  = "cleanup.policy"
	brokerPolicy = "log.cleanup.policy"
)

// checkedTogether are the pairs of topic configs that settings.Values.CheckKeys compares.
var checkedTogether = [][2]string{
	{settings.KeyBySetting, topicPolicy},
	{settings.KeyWindowSetting, settings.KeyWindowMinSetting},
}

// checkKeys validates a topic's configs of idempotency keys under the broker configs of this node,
// and under the dynamic ones of each other node.
func (p *configParser) checkKeys(own map[string]string, view *metadata.View) error {
	if !slices.ContainsFunc(slices.Collect(maps.Keys(own)), settings.IsKeySetting) {
		return nil
	}
	if err := p.layers(view).Values().CheckKeys(own); err != nil {
		return err
	}
	for _, b := range view.Brokers() {
		if policy, set := view.Settings(b.ID)[brokerPolicy]; set {
			if err := (settings.Values{CleanupPolicy: settings.List(policy)}).CheckKeys(own); err != nil {
				return fmt.Errorf("on node %d: %w", b.ID, err)
			}
		}
	}
	return nil
}

// finishKeys rejects a change of a topic or broker that conflicts with idempotency keys.
func (e *configEdit) finishKeys() {
	after, err := e.change.Apply(e.before)
	switch {
	case err != nil: // the metadata rejects it
		return
	case e.target.topic == nil:
		err = e.checkDefaultPolicy(after)
	case e.change.Replace:
		err = e.parser.checkKeys(after, e.view)
	default:
		err = e.checkTopicKeys(after)
	}
	if err != nil {
		e.reject(errcode.InvalidConfig, err)
	}
}

// checkTopicKeys validates an incremental change. A config that it relies on becomes its condition,
// since another request may be changing that config.
func (e *configEdit) checkTopicKeys(after metadata.Settings) error {
	relevant := false
	for _, pair := range checkedTogether {
		for i, name := range pair {
			other := pair[1-i]
			relevant = relevant || e.named[name]
			if !e.named[name] || e.named[other] || e.view.Version() < metadata.Version2 {
				continue
			}
			if e.change.If == nil {
				e.change.If = metadata.Settings{}
			}
			e.change.If[other] = e.before[other]
		}
	}
	if !relevant { // a conflict with a node's config file must not block other changes
		return nil
	}
	return e.parser.checkKeys(after, e.view)
}

// checkDefaultPolicy returns an error if new broker configs would make a topic inherit a cleanup
// policy that its idempotency keys forbid.
func (e *configEdit) checkDefaultPolicy(after metadata.Settings) error {
	layers, source := e.layers(), settings.FromNode
	if e.target.node == metadata.AllNodes {
		source = settings.FromCluster
	}
	before := layers.Values()
	layers[source] = after
	now := layers.Values()
	if now.CleanupPolicy == before.CleanupPolicy || !now.CleanupPolicy.Contains(settings.PolicyCompact) {
		return nil
	}
	for _, t := range e.view.All() {
		if !settings.TopicKeys(t.Settings).ForbidsCompaction() {
			continue
		}
		if err := now.CheckKeys(t.Settings); err != nil {
			return fmt.Errorf("topic %q: %w; set its %s first", t.Name, err, topicPolicy)
		}
	}
	return nil
}
