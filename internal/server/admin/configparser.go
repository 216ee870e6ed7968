package admin

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// suggestionsMax is how many unknown names of one request get a suggestion, which costs as much as
// parsing a thousand configs.
const suggestionsMax = 10

// configParser validates the configs of one request. It is not safe for concurrent use.
type configParser struct {
	layers      func(*metadata.View) settings.Layers // Handler.layers
	suggestions int
}

// explain returns the error for the client after a failed lookup of a name.
func (p *configParser) explain(err error) error {
	if unknown, ok := errors.AsType[*settings.UnknownError](err); ok && p.suggestions >= suggestionsMax {
		return errors.New(unknown.Brief())
	}
	p.suggestions++
	return errors.New(err.Error())
}

// topicSettings validates the config overrides of a new topic, and returns them as the metadata
// stores them.
func (p *configParser) topicSettings(configs []kmsg.CreateTopicsRequestTopicConfig, view *metadata.View) (map[string]string, error) {
	if len(configs) == 0 {
		return nil, nil
	}
	own := make(map[string]string)
	for _, config := range configs {
		known, err := settings.Topic(config.Name)
		if err != nil {
			return nil, p.explain(err)
		}
		if config.Value == nil {
			return nil, fmt.Errorf("config %s has no value", config.Name)
		}
		value, err := canonicalValue(known, *config.Value, view.Version())
		if err != nil {
			return nil, err
		}
		own[known.Name] = value
	}
	if err := p.checkKeys(own, view); err != nil {
		return nil, err
	}
	if namesCompactionLag(own) {
		return own, p.layers(view).Values().ForTopic(own).CheckCompactionLags()
	}
	return own, nil
}

// ParseTopicConfigs validates a new topic's configs as CreateTopics does, for a caller in the
// process of a broker with the given static settings. It returns them as the metadata stores them.
func ParseTopicConfigs(configs, static map[string]string, view *metadata.View) (map[string]string, error) {
	var list []kmsg.CreateTopicsRequestTopicConfig
	for _, name := range slices.Sorted(maps.Keys(configs)) {
		list = append(list, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: new(configs[name])})
	}
	p := configParser{layers: func(view *metadata.View) settings.Layers {
		return settings.Layers{
			settings.FromCluster: view.Settings(metadata.AllNodes),
			settings.FromStatic:  static,
			settings.FromDefault: view.Version().BrokerDefaults(),
		}
	}}
	return p.topicSettings(list, view)
}

// canonicalValue is Setting.Canonical with an error that is meant for the user. It also rejects a
// value that the cluster version does not allow.
func canonicalValue(s settings.Setting, value string, version metadata.Version) (string, error) {
	canonical, err := s.Canonical(value)
	if err == nil && s.NeedsVersion6(canonical) {
		err = version.Require(metadata.Version6)
	}
	if err != nil {
		return "", fmt.Errorf("%s=%.100s: %w", s.Name, strings.TrimSpace(value), err)
	}
	return canonical, nil
}

// configEdit adds the operations of one resource to its alteration.
type configEdit struct {
	*alteration
	parser *configParser
	find   func(name string) (settings.Setting, error)
	before map[string]string // the resource's overrides before the change
	named  map[string]bool   // config names so far
	view   *metadata.View
}

func (p *configParser) edit(a *alteration, view *metadata.View) configEdit {
	e := configEdit{a, p, settings.Broker, settings.Load(view.Settings(a.target.node)), map[string]bool{}, view}
	switch {
	case a.target.topic != nil:
		e.find, e.before = settings.Topic, settings.Load(a.target.topic.Settings)
	case a.target.group != "":
		e.find, e.before = settings.Group, settings.Load(view.GroupSettings(a.target.group))
		if err := metadata.CheckConfiguredGroup(a.target.group); err != nil {
			a.reject(errcode.InvalidRequest, err)
		}
	}
	return e
}

// apply adds one operation to the change, or rejects the alteration.
func (e *configEdit) apply(op kmsg.IncrementalAlterConfigOp, name string, value *string) {
	duplicate := e.named[name]
	e.named[name] = true
	switch s, err := e.find(name); {
	case op < kmsg.IncrementalAlterConfigOpSet || op > kmsg.IncrementalAlterConfigOpSubtract:
		e.reject(errcode.InvalidRequest, fmt.Errorf("config %.100s: unknown operation %d", name, op))
	case duplicate:
		e.reject(errcode.InvalidRequest, fmt.Errorf("duplicate config %.100s in request", name))
	case op == kmsg.IncrementalAlterConfigOpDelete:
		// Deleting an unknown name succeeds, as in Kafka. A newer version may have set it.
		if _, set := e.before[name]; set || err == nil {
			e.change.Unset = append(e.change.Unset, settings.StoredNames(name)...)
		}
	case err != nil:
		e.reject(errcode.InvalidConfig, e.parser.explain(err))
	case op != kmsg.IncrementalAlterConfigOpSet && !s.Type.List():
		e.reject(errcode.InvalidConfig, fmt.Errorf("%s is not a list: cannot append or subtract", name))
	case value == nil:
		e.reject(errcode.InvalidRequest, fmt.Errorf("config %s has no value", name))
	case op == kmsg.IncrementalAlterConfigOpSet:
		e.set(s, *value)
	case s.Effective():
		e.set(s, editedList(e.current(s), *value, op))
	default:
		e.editList(s, *value, op)
	}
}

// current returns the value of a list that the resource has or inherits. Kafka starts from the
// built-in default instead, so appending compact to an inherited compact would also add delete.
func (e *configEdit) current(s settings.Setting) string {
	layers := e.layers()
	values := layers.Resolve(s)
	if e.target.topic != nil {
		values = layers.ResolveTopic(s, e.target.topic.Settings)
	}
	return values[0].Text
}

// layers returns the broker configs that apply to the resource.
func (e *configEdit) layers() settings.Layers {
	layers := e.parser.layers(e.view)
	if e.target.isBroker() && e.target.node == metadata.AllNodes {
		delete(layers, settings.FromNode)
	}
	return layers
}

// source returns the layer that a change of broker configs edits.
func (e *configEdit) source() settings.Source {
	if e.target.node == metadata.AllNodes {
		return settings.FromCluster
	}
	return settings.FromNode
}

// finish rejects a change whose values are valid one by one, but conflict.
func (e *configEdit) finish() {
	if e.code == errcode.None && e.target.group == "" {
		e.finishKeys()
	}
	if e.code != errcode.None {
		return
	}
	lags := namesCompactionLag(e.named)
	connections := e.target.isBroker() && slices.ContainsFunc(slices.Collect(maps.Keys(e.named)), settings.IsConnectionLimit)
	if e.target.group == "" && !lags && !connections {
		return
	}
	after, err := e.change.Apply(e.before)
	switch layers := e.layers(); {
	case err != nil:
	case maps.Equal(after, e.before): // an existing conflict must not fail the removal of an unset config
	case e.target.group != "":
		err = layers.Values().CheckGroup(after)
	case e.target.topic != nil:
		err = layers.Values().ForTopic(after).CheckCompactionLags()
	default:
		layers[e.source()] = after
		if lags {
			err = layers.Values().CheckCompactionLags()
		}
		if connections && err == nil {
			err = layers.Values().CheckConnectionLimits()
		}
	}
	if err != nil {
		e.reject(errcode.InvalidConfig, err)
	}
}

func namesCompactionLag[V any](configs map[string]V) bool {
	for name := range configs {
		if strings.HasSuffix(name, ".compaction.lag.ms") {
			return true
		}
	}
	return false
}

func (e *configEdit) set(s settings.Setting, value string) {
	value, err := canonicalValue(s, value, e.view.Version())
	switch {
	case err != nil:
		e.reject(errcode.InvalidConfig, err)
		return
	case e.target.isBroker() && !s.Dynamic:
		e.reject(errcode.InvalidRequest, fmt.Errorf("%s cannot be changed dynamically: set it at broker startup", s.Name))
		return
	case s.Name == settings.TransactionsSetting && e.target.node != metadata.AllNodes:
		e.reject(errcode.InvalidConfig, settings.ErrClusterWide)
		return
	case e.change.Set == nil:
		e.change.Set = make(metadata.Settings)
	}
	e.change.Set[s.Name] = value
	e.change.Unset = append(e.change.Unset, settings.StoredNames(s.Name)[1:]...)
}

// editedList returns a stored list with items appended or subtracted. As in Kafka, empty items are
// ignored.
func editedList(stored, items string, op kmsg.IncrementalAlterConfigOp) string {
	list := settings.List(stored).Items()
	keep := make(map[string]bool)
	for _, item := range list {
		keep[item] = true
	}
	for item := range strings.SplitSeq(items, ",") {
		if item = strings.TrimSpace(item); op == kmsg.IncrementalAlterConfigOpSubtract {
			delete(keep, item)
		} else if item != "" && !keep[item] {
			list, keep[item] = append(list, item), true
		}
	}
	return strings.Join(slices.DeleteFunc(list, func(item string) bool { return !keep[item] }), ",")
}

// editList appends to or subtracts from a list config that supports only its default value. The
// first item that changes the list rejects the edit.
func (e *configEdit) editList(s settings.Setting, items string, op kmsg.IncrementalAlterConfigOp) {
	list := strings.Split(s.Default, ",")
	for item := range strings.SplitSeq(items, ",") {
		item = strings.TrimSpace(item)
		switch at := slices.Index(list, item); {
		case op == kmsg.IncrementalAlterConfigOpSubtract && at >= 0:
			list = slices.Delete(list, at, at+1)
		case op == kmsg.IncrementalAlterConfigOpAppend && at < 0:
			list = append(list, item)
		default:
			continue
		}
		if _, err := canonicalValue(s, strings.Join(list, ","), e.view.Version()); err != nil {
			e.reject(errcode.InvalidConfig, err)
			return
		}
	}
}

const (
	topicPolicy  = "cleanup.policy"
	brokerPolicy = "log.cleanup.policy"
)

// checkedTogether are the pairs of topic configs that settings.Values.CheckKeys compares.
var checkedTogether = [][2]string{
	{settings.KeyBySetting, topicPolicy},
	{settings.KeyBySetting, settings.KeyScopeSetting},
	{settings.KeyWindowSetting, settings.KeyWindowMinSetting},
}

// checkKeys validates a topic's configs of idempotency keys under the broker configs of this node,
// and under the dynamic ones of each other node.
func (p *configParser) checkKeys(own map[string]string, view *metadata.View) error {
	if !slices.ContainsFunc(slices.Collect(maps.Keys(own)), settings.IsKeySetting) {
		return nil
	}

	own = view.WithTopicDefaults(own)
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
	default:
		err = e.checkTopicKeys(after)
	}
	if err != nil {
		e.reject(errcode.InvalidConfig, err)
	}
}

// checkTopicKeys validates the change of a topic. A config that it relies on becomes its condition,
// since another request may be changing that config.
func (e *configEdit) checkTopicKeys(after metadata.Settings) error {
	relevant := false
	for _, pair := range checkedTogether {
		for i, name := range pair {
			other := pair[1-i]
			relevant = relevant || e.named[name]
			if !e.named[name] || e.named[other] {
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

	noted := settings.DefaultNotes(e.target.topic.Settings)
	maps.Copy(noted, after)
	return e.parser.checkKeys(noted, e.view)
}

// checkDefaultPolicy returns an error if new broker configs would make a topic inherit a cleanup
// policy that its idempotency keys forbid.
func (e *configEdit) checkDefaultPolicy(after metadata.Settings) error {
	layers := e.layers()
	before := layers.Values()
	layers[e.source()] = after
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
