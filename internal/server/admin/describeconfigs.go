package admin

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// errDescribedTooLarge rejects the resources that do not fit in request.ResponseBytesMax. That
// suffices for 16,000 topics with synonyms and documentation.
var errDescribedTooLarge = errors.New("response too large: request fewer resources at a time")

// DescribeConfigs handles DescribeConfigs v0-4. It returns the requested configs, or all known ones
// whether set or not. A duplicate resource gets one row.
func (h *Handler) DescribeConfigs(c *request.Call, req *kmsg.DescribeConfigsRequest) error {
	ctx, cancel := h.ChangeContext(c, 0)
	defer cancel()
	find := c.ConfirmedResolver(ctx)
	all := make([]configQuery, 0, len(req.Resources))
	seen := make(map[resource]bool, len(req.Resources))
	for i := range req.Resources {
		requested := &req.Resources[i]
		if r := (resource{requested.ResourceType, requested.ResourceName}); !seen[r] {
			seen[r] = true
			d := configQuery{resource: r, names: requested.ConfigNames}
			slices.Sort(d.names)
			d.target, d.code, d.err = h.resolveResource(&find, r, acl.DescribeConfigs)
			all = append(all, d)
		}
	}
	h.findShareDefaults(ctx, find.View, all)

	d := newDescriber(h.layers(find.View), req.IncludeSynonyms, req.IncludeDocumentation)
	d.view = find.View
	resp := kmsg.NewPtrDescribeConfigsResponse()
	return request.ReplyRows(c, d.fit(all), resp, &resp.Resources, len(all), func(i int) kmsg.DescribeConfigsResponseResource {
		q, row := &all[i], kmsg.NewDescribeConfigsResponseResource()
		row.ResourceType, row.ResourceName = q.kind, q.name
		if q.err != nil {
			row.ErrorCode, row.ErrorMessage = int16(q.code), new(q.err.Error())
		} else {
			row.Configs = d.rows(q.target, q.names)
		}
		return row
	})
}

// resource is a config resource as named in a request.
type resource struct {
	kind kmsg.ConfigResourceType
	name string
}

// configTarget is a resolved resource: a topic, a consumer group, this node, or all nodes.
type configTarget struct {
	topic *metadata.Topic // nil for others
	group string          // empty for others
	node  int32           // metadata.AllNodes or this node's ID
	// defaults are those of the group, as far as they matter to a query.
	defaults settings.ShareDefaults
}

// isBroker reports whether the resource is this node or all nodes.
func (t configTarget) isBroker() bool { return t.topic == nil && t.group == "" }

// resolveResource resolves a resource. Other brokers are rejected: clients must ask each broker for
// its own configs. op is needed on a consumer group, and for a broker on the cluster.
func (h *Handler) resolveResource(find *request.TopicResolver, r resource, op acl.Operation) (configTarget, errcode.Code, error) {
	switch r.kind {
	case kmsg.ConfigResourceTypeTopic:
		if !find.AuthorizeTopic(r.name) {
			code, text := topicDenial(&find.Guard)
			return configTarget{}, code, errors.New(text)
		}
		if err := metadata.CheckTopicName(r.name); err != nil {
			return configTarget{}, errcode.InvalidTopic, errors.New(errcode.Bound(err.Error()))
		}
		topic := find.ByName(r.name)
		switch {
		case topic != nil:
			return configTarget{topic: topic}, errcode.None, nil
		case find.Unconfirmed:
			return configTarget{}, errcode.RequestTimedOut, errors.New(errcode.MsgTopicUnconfirmed)
		}
		return configTarget{}, errcode.UnknownTopicOrPartition, fmt.Errorf("topic %s does not exist", r.name)
	case kmsg.ConfigResourceTypeGroupConfig:
		return resolveGroup(&find.Guard, r.name, op)
	case kmsg.ConfigResourceTypeBroker:
		if code := find.ClusterCode(op); code != errcode.None {
			return configTarget{}, code, errors.New(clusterDenial(code, op))
		}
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
	return configTarget{}, errcode.InvalidRequest, fmt.Errorf("unsupported resource type %d: only topics, brokers and groups have configs", r.kind)
}

// resolveGroup is resolveResource for a consumer group, which need not exist.
func resolveGroup(guard *request.Guard, id string, op acl.Operation) (configTarget, errcode.Code, error) {
	switch allowed := guard.Authorize(op, acl.Group(id)); {
	case guard.Unconfirmed:
		return configTarget{}, errcode.RequestTimedOut, errors.New(msgUnconfirmed)
	case !allowed:
		return configTarget{}, errcode.GroupAuthorizationFailed, errors.New(guard.DenialMessage())
	case id == "":
		return configTarget{}, errcode.InvalidRequest, errors.New("group ID is empty")
	}
	return configTarget{group: id}, errcode.None, nil
}

// layers returns this broker's configs by source.
func (h *Handler) layers(view *metadata.View) settings.Layers {
	return settings.Layers{
		settings.FromNode:    view.Settings(h.Node.NodeID()),
		settings.FromCluster: view.Settings(metadata.AllNodes),
		settings.FromStatic:  h.staticConfig(),
		settings.FromDefault: view.Version().BrokerDefaults(),
	}
}

// configQuery is the request to describe one resource.
type configQuery struct {
	resource
	names  []string // sorted config names; empty means all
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
	view                    *metadata.View // needed only for consumer groups

	topics []settings.Setting
	common []configRow // for topics without overrides, the usual case
	buffer []configRow // reused by ofTopic
	// ownDefaults has the rows for defaults that differ between topics, which have few values.
	ownDefaults map[ownDefault]configRow
}

type ownDefault struct{ name, value string }

func newDescriber(layers settings.Layers, synonyms, documentation bool) *describer {
	d := &describer{layers: layers, synonyms: synonyms, documentation: documentation, topics: settings.Topics()}
	d.ownDefaults = map[ownDefault]configRow{}
	for _, s := range d.topics {
		d.common = append(d.common, d.row(s, layers.ResolveTopic(s, nil), false))
	}
	return d
}

// rows describes the named configs of a resource, or all if names is empty. names must be sorted.
// The result is valid until the next call and must not be modified.
func (d *describer) rows(on configTarget, names []string) []configRow {
	if on.topic != nil {
		return d.ofTopic(on.topic.Settings, names)
	}
	var rows []configRow
	if on.group != "" {
		stored := d.view.ShareSettings(on.group, on.defaults)
		for _, s := range settings.Groups() {
			if selects(names, s.Name) {
				rows = append(rows, d.row(s, d.layers.ResolveGroup(s, stored), false))
			}
		}
		return append(rows, ownerRows(stored, names)...)
	}
	for _, s := range settings.Brokers() {
		switch _, set := d.layers[settings.FromCluster][s.Name]; {
		case !selects(names, s.Name):
		case on.node != metadata.AllNodes:
			rows = append(rows, d.row(s, d.layers.Resolve(s), !s.Dynamic))
		case set: // as in Kafka, the cluster-wide resource lists only its overrides
			rows = append(rows, d.row(s, settings.Layers{settings.FromCluster: d.layers[settings.FromCluster]}.Resolve(s)[:1], false))
		}
	}
	return rows
}

// selects reports whether name is among the sorted names of a query. As in Kafka, no names mean all.
func selects(names []string, name string) bool {
	_, found := slices.BinarySearch(names, name)
	return found || len(names) == 0
}

func (d *describer) ofTopic(own map[string]string, names []string) []configRow {
	if len(own) == 0 && len(names) == 0 {
		return d.common
	}
	rows := d.buffer[:0]
	for i, s := range d.topics {
		switch _, set := own[s.Name]; {
		case !selects(names, s.Name):
		case set:
			rows = append(rows, d.row(s, d.layers.ResolveTopic(s, own), false))
		case s.TopicDefault(own) != s.Default:
			rows = append(rows, d.ownDefaultRow(s, own))
		default:
			rows = append(rows, d.common[i])
		}
	}
	d.buffer = rows
	return rows
}

// ownDefaultRow describes a config that a topic does not set, and for which it has a default of its
// own. After an upgrade, every topic has such configs.
func (d *describer) ownDefaultRow(s settings.Setting, own map[string]string) configRow {
	key := ownDefault{s.Name, s.TopicDefault(own)}
	row, known := d.ownDefaults[key]
	if !known {
		row = d.row(s, d.layers.ResolveTopic(s, own), false)
		d.ownDefaults[key] = row
	}
	return row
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

// fit rejects the queries whose configs would exceed request.ResponseBytesMax, and returns an upper
// bound on the encoded size of the response.
func (d *describer) fit(all []configQuery) int {
	size := describedFixed
	for i := range all { // any row may have to carry an error
		size += describedFixed + len(all[i].name) + len(cmp.Or(all[i].err, errDescribedTooLarge).Error())
	}
	full := false
	for i := range all {
		q := &all[i]
		if q.err != nil {
			continue
		}
		if !full {
			more := sizeOf(d.rows(q.target, q.names))
			if full = size+more+describedFixed > request.ResponseBytesMax; !full {
				size += more
				continue
			}
		}
		q.code, q.err = errcode.InvalidRequest, errDescribedTooLarge
	}
	return size
}

// describedFixed is an upper bound on the fixed part of the response, its header, a resource, a
// config or a synonym.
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

// staticConfig returns the settings that are reported as static.
func (h *Handler) staticConfig() map[string]string {
	if h.Config.DerivedConfig == nil {
		return h.Config.StaticConfig
	}
	static := h.Config.DerivedConfig()
	maps.Copy(static, h.Config.StaticConfig)
	return static
}

// listedResourceTypes are the types that ListConfigResources accepts, in the order of its response.
// There are no resources of the last two.
var listedResourceTypes = []kmsg.ConfigResourceType{
	kmsg.ConfigResourceTypeGroupConfig, kmsg.ConfigResourceTypeBroker, kmsg.ConfigResourceTypeTopic,
	kmsg.ConfigResourceTypeClientMetrics, kmsg.ConfigResourceTypeBrokerLogger,
}

// ListConfigResources handles ListConfigResources v0-1 (KIP-1142). It lists topics, brokers and the
// consumer groups that have configs. Version 0 asks only for client metrics subscriptions.
func (h *Handler) ListConfigResources(c *request.Call, req *kmsg.ListConfigResourcesRequest) error {
	ctx, cancel := h.ChangeContext(c, 0)
	defer cancel()
	find, resp := c.ConfirmedResolver(ctx), kmsg.NewPtrListConfigResourcesResponse()
	if find.Unconfirmed {
		resp.ErrorCode = int16(errcode.RequestTimedOut)
	}
	for _, kind := range req.ResourceTypes {
		if !slices.Contains(listedResourceTypes, kmsg.ConfigResourceType(kind)) {
			resp.ErrorCode = int16(errcode.UnsupportedVersion) // as in Kafka
		}
	}
	const fixed = 16 // upper bound on the fixed part of a row and of the response
	size := fixed
	var all []resource
	for _, kind := range listedResourceTypes {
		wanted := c.Version() > 0 && len(req.ResourceTypes) == 0 || slices.Contains(req.ResourceTypes, int8(kind))
		if !wanted || resp.ErrorCode != 0 {
			continue
		}
		for _, name := range resourceNames(c, &find, kind) {
			all, size = append(all, resource{kind, name}), size+fixed+len(name)
		}
	}
	return c.Reply(size, func() kmsg.Response {
		resp.ConfigResources = make([]kmsg.ListConfigResourcesResponseConfigResource, len(all))
		for i, r := range all {
			resp.ConfigResources[i].Type, resp.ConfigResources[i].Name = int8(r.kind), r.name
		}
		return resp
	})
}

func resourceNames(c *request.Call, find *request.TopicResolver, kind kmsg.ConfigResourceType) (names []string) {
	switch kind {
	case kmsg.ConfigResourceTypeGroupConfig:
		return find.View.ConfiguredGroups()
	case kmsg.ConfigResourceTypeBroker:
		for _, b := range c.Brokers() {
			names = append(names, strconv.Itoa(int(b.ID)))
		}
	case kmsg.ConfigResourceTypeTopic:
		for _, t := range find.View.All() {
			names = append(names, t.Name)
		}
	default:
	}
	return names
}
