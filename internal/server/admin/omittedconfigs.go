package admin

import (
	"maps"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// finishReplacement is finish for AlterConfigs, which also removes the overrides that the request
// omits, unless they protect data.
//
// A client that has only this API sets retention.ms and means nothing by omitting dedup.by. So the
// request becomes an incremental change that names each override to remove. An override that another
// request adds meanwhile stays. If another request changes one that is to be removed, this change
// fails, since the new value has not been examined. Every release applies such a change alike.
func (e *configEdit) finishReplacement() {
	removed := e.removeOmitted()
	e.finish()
	if e.code != errcode.None || e.target.group != "" {
		return
	}

	// The conditions come last. They hold stored values, and finish works on the values as set.
	stored := e.view.Settings(e.target.node)
	if e.target.topic != nil {
		stored = e.target.topic.Settings
	}
	for _, name := range removed {
		if e.change.If == nil {
			e.change.If = metadata.Settings{}
		}
		e.change.If[name] = stored[name]
	}
}

// removeOmitted adds the removal of the omitted overrides to the change, and returns their names.
// It lists the others in kept.
func (e *configEdit) removeOmitted() (removed []string) {
	omitted := slices.DeleteFunc(slices.Sorted(maps.Keys(e.before)), func(name string) bool { return e.named[name] })
	if len(omitted) == 0 || e.code != errcode.None {
		return nil
	}

	inherited := e.inheritedValues()
	for _, name := range omitted {
		if e.mustKeep(name, inherited) {
			e.kept = append(e.kept, name+"="+e.before[name])
			continue
		}
		removed = append(removed, name)
		e.named[name] = true
		e.change.Unset = append(e.change.Unset, settings.StoredNames(name)...)
	}
	return removed
}

// mustKeep reports whether an override stays although the request omits it.
func (e *configEdit) mustKeep(name string, inherited []settings.Values) bool {
	s, err := e.find(name)
	if err != nil {
		return true // a newer release stored it, and its effect is unknown here
	}
	if e.target.topic != nil && metadata.IsCoordinatorTopic(e.target.topic.Name) && slices.Contains(retentionConfigs, name) {
		return true // see protectCoordinatorTopic
	}
	return slices.ContainsFunc(inherited, func(v settings.Values) bool { return s.ProtectsData(e.before[name], v) })
}

// inheritedValues returns the settings that would apply without the resource's overrides, once for
// each node that they affect. Nodes can have different config files.
func (e *configEdit) inheritedValues() []settings.Values {
	if e.target.group != "" {
		return e.inheritedGroupValues()
	}

	nodes := []settings.Layers{e.layers()}
	if e.target.topic != nil || e.target.node == metadata.AllNodes {
		nodes = append(nodes, e.notedLayers()...)
	}

	values := make([]settings.Values, len(nodes))
	for i, layers := range nodes {
		if e.target.isBroker() {
			delete(layers, settings.FromNode)
			delete(layers, e.source())
		}
		values[i] = layers.Values()
		if topic := e.target.topic; topic != nil {
			values[i] = values[i].ForTopic(settings.AllDefaultNotes(topic.Settings))
			if topic.Traits().Defaults != nil {
				values[i] = values[i].ForTopic(topic.Traits().Defaults()) // see protectInternalTopics
			}
		}
	}
	return values
}

// inheritedGroupValues is inheritedValues for a group, with each of the defaults that it may have.
func (e *configEdit) inheritedGroupValues() (values []settings.Values) {
	broker := e.layers().Values()
	for _, defaults := range []settings.ShareDefaults{settings.EarlierShareDefaults, settings.CurrentShareDefaults} {
		values = append(values, broker.ForShareGroup(settings.DefaultNotes(e.view.ShareSettings(e.target.group, defaults))))
	}
	return values
}

// notedLayers returns the broker configs of all nodes as far as the metadata has them. This node's
// static configs stand in for those that a node has not noted there.
func (e *configEdit) notedLayers() (nodes []settings.Layers) {
	for _, b := range e.view.Brokers() {
		layers := e.layers()
		layers[settings.FromNode] = e.view.Settings(b.ID)

		static := map[string]string{}
		maps.Copy(static, layers[settings.FromStatic])
		maps.Copy(static, settings.NotedExpiry(layers[settings.FromNode]))
		layers[settings.FromStatic] = static

		nodes = append(nodes, layers)
	}
	return nodes
}

// reportKept tells the client and the operator which omitted overrides a successful change kept.
// AlterConfigs has no field for warnings, so the response has a message but no error code.
func (a *alteration) reportKept(h *Handler, validateOnly bool) {
	if a.code != errcode.None || len(a.kept) == 0 {
		return
	}
	kept := strings.Join(a.kept, ", ")
	a.text = errcode.Bound("omitted configs that protect data are kept unless set or deleted by name: " + kept)
	if validateOnly {
		return
	}
	if suppressed, ok := h.keptLog.AllowKey(h.Now(), a.resource); ok {
		h.Log.Warn("AlterConfigs omitted configs that protect data; keeping them",
			"resource", a.auditName(), "kept", kept, "suppressed", suppressed)
	}
}
