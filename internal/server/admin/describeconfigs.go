package admin

import (
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// describedBytesMax limits a DescribeConfigs response, because a topic name of a few bytes yields
// up to 8 KiB. It suffices for 15,000 topics without documentation and synonyms.
const describedBytesMax = 28 << 20

// DescribeConfigs handles DescribeConfigs v0-4. It returns the requested configs, or all known ones
// whether set or not. A duplicate resource gets one row.
func (h *Handler) DescribeConfigs(c *request.Call, req *kmsg.DescribeConfigsRequest) error {
	ctx, cancel := h.ChangeContext(c, 0)
	defer cancel()
	find := h.ConfirmedResolver(ctx)
	all := make([]configQuery, 0, len(req.Resources))
	seen := make(map[resource]bool, len(req.Resources))
	for i := range req.Resources {
		requested := &req.Resources[i]
		if r := (resource{requested.ResourceType, requested.ResourceName}); !seen[r] {
			seen[r] = true
			d := configQuery{resource: r, names: requested.ConfigNames}
			d.target, d.code, d.err = h.resolveResource(&find, r)
			all = append(all, d)
		}
	}
	d := newDescriber(h.layers(find.View), req.IncludeSynonyms, req.IncludeDocumentation)
	size := 16 // upper bound on the fixed part of the response
	for i := range all {
		more := d.size(&all[i])
		if size+more > describedBytesMax && all[i].err == nil {
			all[i].code, all[i].err = errcode.InvalidRequest, errors.New("response too large: request fewer resources at a time")
			more = d.size(&all[i])
		}
		size += more
	}
	return c.Reply(size, func() kmsg.Response {
		resp := kmsg.NewPtrDescribeConfigsResponse()
		resp.Resources = make([]kmsg.DescribeConfigsResponseResource, len(all))
		for i := range all {
			row := &resp.Resources[i]
			row.ResourceType, row.ResourceName = all[i].kind, all[i].name
			if err := all[i].err; err != nil {
				text := err.Error()
				row.ErrorCode, row.ErrorMessage = int16(all[i].code), &text
				continue
			}
			row.Configs = d.rows(all[i].target, all[i].names)
		}
		return resp
	})
}

// resource is a config resource as named in a request.
type resource struct {
	kind kmsg.ConfigResourceType
	name string
}

// configTarget is a resolved resource: a topic, this node, or all nodes.
type configTarget struct {
	topic *metadata.Topic // nil for nodes
	node  int32           // metadata.AllNodes or this node's ID
}

// resolveResource resolves a resource. Other brokers are rejected: clients must ask each broker for
// its own configs.
func (h *Handler) resolveResource(find *request.TopicResolver, r resource) (configTarget, errcode.Code, error) {
	switch r.kind {
	case kmsg.ConfigResourceTypeTopic:
		if err := metadata.CheckTopicName(r.name); err != nil {
			return configTarget{}, errcode.InvalidTopic, err
		}
		topic := find.ByName(r.name)
		switch {
		case topic != nil:
			return configTarget{topic: topic}, errcode.None, nil
		case find.Unconfirmed:
			return configTarget{}, errcode.RequestTimedOut, errors.New(errcode.MsgTopicUnconfirmed)
		}
		return configTarget{}, errcode.UnknownTopicOrPartition, fmt.Errorf("topic %s does not exist", r.name)
	case kmsg.ConfigResourceTypeBroker:
		if r.name == "" && find.Unconfirmed {
			return configTarget{}, errcode.RequestTimedOut, errors.New("broker cannot confirm its metadata at the moment")
		}
		if r.name == "" {
			return configTarget{node: metadata.AllNodes}, errcode.None, nil
		}
		if own := h.Node.NodeID(); r.name != strconv.Itoa(int(own)) {
			return configTarget{}, errcode.InvalidRequest, fmt.Errorf("request for broker %.100q was sent to broker %d", r.name, own)
		}
		return configTarget{node: h.Node.NodeID()}, errcode.None, nil
	}
	return configTarget{}, errcode.InvalidRequest, fmt.Errorf("unsupported resource type %d: only topics and brokers have configs", r.kind)
}

// layers returns this broker's configs by source.
func (h *Handler) layers(view *metadata.View) settings.Layers {
	return settings.Layers{
		settings.FromNode:    view.Settings(h.Node.NodeID()),
		settings.FromCluster: view.Settings(metadata.AllNodes),
		settings.FromStatic:  h.Config.StaticConfig,
	}
}

// configQuery is the request to describe one resource.
type configQuery struct {
	resource
	names  []string // config names; nil means all
	target configTarget
	code   errcode.Code
	err    error
}

// configRow describes one config in the response.
type configRow = kmsg.DescribeConfigsResponseResourceConfig

// describer builds config rows.
type describer struct {
	layers                  settings.Layers
	synonyms, documentation bool

	topics []settings.Setting
	common []configRow // for topics without overrides, the usual case
}

func newDescriber(layers settings.Layers, synonyms, documentation bool) *describer {
	d := &describer{layers: layers, synonyms: synonyms, documentation: documentation, topics: settings.Topics()}
	for _, s := range d.topics {
		d.common = append(d.common, d.row(s, layers.ResolveTopic(s, nil), false))
	}
	return d
}

// rows describes the named configs of a resource, or all if names is nil. The caller must not
// modify the result.
func (d *describer) rows(on configTarget, names []string) []configRow {
	if on.topic != nil {
		return d.ofTopic(on.topic.Settings, names)
	}
	var rows []configRow
	for _, s := range settings.Brokers() {
		switch _, set := d.layers[settings.FromCluster][s.Name]; {
		case names != nil && !slices.Contains(names, s.Name):
		case on.node != metadata.AllNodes:
			rows = append(rows, d.row(s, d.layers.Resolve(s), !s.Dynamic))
		case set: // as in Kafka, the cluster-wide resource lists only its overrides
			rows = append(rows, d.row(s, settings.Layers{settings.FromCluster: d.layers[settings.FromCluster]}.Resolve(s)[:1], false))
		}
	}
	return rows
}

func (d *describer) ofTopic(own map[string]string, names []string) []configRow {
	if len(own) == 0 && names == nil {
		return d.common
	}
	rows := make([]configRow, 0, len(d.common))
	for i, s := range d.topics {
		switch _, set := own[s.Name]; {
		case names != nil && !slices.Contains(names, s.Name):
		case set:
			rows = append(rows, d.row(s, d.layers.ResolveTopic(s, own), false))
		default:
			rows = append(rows, d.common[i])
		}
	}
	return rows
}

// row describes one config. values are in order of precedence.
func (d *describer) row(s settings.Setting, values []settings.Value, readOnly bool) configRow {
	row := kmsg.NewDescribeConfigsResponseResourceConfig()
	row.Name, row.ReadOnly, row.IsSensitive, row.ConfigType = s.Name, readOnly, s.Type.Sensitive(), kmsg.ConfigType(s.Type)
	row.Source, row.IsDefault = kmsg.ConfigSourceDefaultConfig, true
	if s.Type.List() {
		row.Value = new(string) // an empty list
	}
	if len(values) > 0 {
		value := values[0].TextFor(s)
		row.Value, row.Source = &value, kmsg.ConfigSource(values[0].Source)
		row.IsDefault = values[0].Source == settings.FromDefault
	}
	if d.synonyms {
		for _, v := range values {
			synonym := kmsg.NewDescribeConfigsResponseResourceConfigConfigSynonym()
			synonym.Name, synonym.Value, synonym.Source = v.Name, &v.Text, kmsg.ConfigSource(v.Source)
			row.ConfigSynonyms = append(row.ConfigSynonyms, synonym)
		}
	}
	if d.documentation {
		row.Documentation = &s.Help
	}
	return row
}

// size returns an upper bound on the encoded size of a resource without building its rows.
func (d *describer) size(r *configQuery) int {
	size := describedFixed + len(r.name)
	switch {
	case r.err != nil:
		return size + len(r.err.Error())
	case r.target.topic == nil: // at most two per request: this broker and all brokers
		return size + sizeOf(d.rows(r.target, r.names))
	}
	for name, value := range r.target.topic.Settings {
		// an override appears as the value and as a synonym
		size += describedFixed + len(name) + 2*len(value)
	}
	return size + sizeOf(d.ofTopic(nil, r.names))
}

// describedFixed is an upper bound on the fixed part of a resource, config or synonym.
const describedFixed = 16

func sizeOf(rows []configRow) int {
	length := func(text *string) int {
		if text == nil {
			return 0
		}
		return len(*text)
	}
	size := 0
	for i := range rows {
		c := &rows[i]
		size += describedFixed + len(c.Name) + length(c.Value) + length(c.Documentation)
		for _, v := range c.ConfigSynonyms {
			size += describedFixed + len(v.Name) + length(v.Value)
		}
	}
	return size
}
