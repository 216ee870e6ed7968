package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// alteration is the config change for one resource.
type alteration struct {
	resource
	target configTarget
	change metadata.Change
	kept   []string // NAME=VALUE of the overrides that stay although AlterConfigs omits them
	code   errcode.Code
	text   string
}

func (a *alteration) reject(code errcode.Code, err error) {
	if a.code == errcode.None {
		a.code, a.text = code, errcode.Bound(err.Error())
	}
}

// alterations holds the config changes of one request.
type alterations struct {
	list    []alteration
	index   map[resource]int
	configs configParser
	copier  bool // the request is from a mirror's copier
}

func (h *Handler) newAlterations(c *request.Call, n int) *alterations {
	return &alterations{
		list:    make([]alteration, 0, n),
		index:   make(map[resource]int, n),
		configs: configParser{layers: h.layers},
		copier:  c.FromCopier,
	}
}

// add registers a resource of the request. If the resource is a duplicate, add rejects its first
// row and returns nil.
func (l *alterations) add(h *Handler, find *request.TopicResolver, r resource) *alteration {
	if first, again := l.index[r]; again {
		l.list[first].reject(errcode.InvalidRequest, errors.New("duplicate resource in request"))
		return nil
	}
	l.index[r] = len(l.list)
	l.list = append(l.list, alteration{resource: r})
	a := &l.list[len(l.list)-1]
	var err error
	if a.target, a.code, err = h.resolveResource(find, r, acl.AlterConfigs); err != nil {
		a.text = err.Error()
	} else if l.copier {
		a.keepToMirror(find)
	}
	return a
}

// keepToMirror rejects a change by the copier unless it is for a mirror that is not sealed, or for a
// group while there is such a mirror.
func (a *alteration) keepToMirror(find *request.TopicResolver) {
	switch {
	case a.target.topic != nil:
		a.code, a.text = find.CheckWriter(a.target.topic, true, errcode.RequestTimedOut)
	case a.target.group != "":
		a.code, a.text = find.CheckGroupCopier()
	default:
		a.reject(errcode.PolicyViolation, fmt.Errorf("the client ID %s can change only mirrors and groups", adminapi.CopierClientID))
	}
}

// execute applies the changes that were not rejected, and audits all.
func (l *alterations) execute(ctx context.Context, h *Handler, c *request.Call, validateOnly bool) {
	for i := range l.list {
		l.list[i].protectCoordinatorTopic()
		l.list[i].protectInternalTopics(h.Node.Topics())
	}

	defer l.admitNewGroups(ctx, h, c)()
	if validateOnly {
		return
	}
	request.Parallel(len(l.list), func(i int) {
		a := &l.list[i]
		if a.code != errcode.None || len(a.change.Set)+len(a.change.Unset) == 0 {
			return
		}
		if l.copier && a.target.topic != nil { // the mirror may be sealed before the change is committed
			condition := a.target.topic.MirrorCondition()
			maps.Copy(condition, a.change.If)
			a.change.If = condition
		}

		var err error
		switch {
		case a.target.topic != nil:
			err = h.Node.AlterTopic(ctx, a.target.topic, a.change)
		case a.target.group != "":
			err = h.alterGroup(ctx, a.target.group, a.change)
		default:
			err = h.Node.AlterNodes(ctx, a.target.node, a.change)
		}
		if err != nil {
			a.code, a.text = h.changeFailure(err, "the change may still take effect")
		}
	})
	for i := 0; h.Config.Audit != nil && i < len(l.list); i++ {
		l.list[i].audit(c)
	}
}

// alterGroup commits a change of a group's configs. A pause or a new order also passes the metadata
// barrier, so that no partition delivers under the old value after the response.
func (h *Handler) alterGroup(ctx context.Context, group string, change metadata.Change) error {
	err := h.Node.Execute(ctx, &metadata.AlterGroup{Group: group, Change: change})
	if err != nil || change.Set[settings.SharePausedSetting] != "true" && change.Set[settings.ShareOrderSetting] != settings.OrderByKey {
		return err
	}
	return h.Node.AwaitChanges(ctx)
}

// auditName returns the resource's type and name.
func (a *alteration) auditName() string {
	switch a.kind {
	case kmsg.ConfigResourceTypeTopic:
		return acl.Topic(a.name).String()
	case kmsg.ConfigResourceTypeGroupConfig:
		return acl.Group(a.name).String()
	default:
		return "Broker:" + a.name
	}
}

// audit records the result with the names of the configs. Their values may be secret.
func (a *alteration) audit(c *request.Call) {
	names := append(slices.Sorted(maps.Keys(a.change.Set)), a.change.Unset...)
	names = slices.DeleteFunc(names, func(name string) bool { return strings.Contains(name, ":") }) // only the stored form has those
	c.AuditChange(a.auditName(), strings.Join(names, ", "), a.code)
}

var retentionConfigs = []string{"retention.ms", "retention.bytes"}

// protectCoordinatorTopic rejects retention and idempotency keys on a coordinator's topic, which
// would delete live consumer groups or transactions. Kafka's cleanup.policy=compact is already true
// of the topic: its replicas ignore the policy, and the coordinators remove outdated records.
func (a *alteration) protectCoordinatorTopic() {
	if a.target.topic == nil || !metadata.IsCoordinatorTopic(a.target.topic.Name) {
		return
	}
	if policy, set := a.change.Set["cleanup.policy"]; set && policy == "" {
		a.reject(errcode.InvalidConfig, fmt.Errorf("cleanup.policy of %s must not be empty: its coordinators remove outdated records", a.target.topic.Name))
	}
	if settings.TopicKeys(a.change.Set).By != settings.KeyByNone {
		a.reject(errcode.InvalidConfig, fmt.Errorf("%s of %s must be none", settings.KeyBySetting, a.target.topic.Name))
	}

	// A value that is too large to reach means the same as -1.
	after := settings.Defaults().ForTopic(a.change.Set)
	limited := map[string]bool{"retention.ms": after.Retention >= 0, "retention.bytes": after.RetentionBytes >= 0}
	for _, name := range retentionConfigs {
		_, set := a.change.Set[name]
		if set && limited[name] || !set && slices.Contains(a.change.Unset, name) {
			a.reject(errcode.InvalidConfig, fmt.Errorf("%s of %s must be -1", name, a.target.topic.Name))
		}
	}
}

// protectInternalTopics rejects a change that would break an internal topic, or that needs one
// which cannot be created.
func (a *alteration) protectInternalTopics(view *metadata.View) {
	var err error
	if topic := a.target.topic; topic != nil && topic.Traits().Protect != nil {
		a.change, err = topic.Traits().Protect(a.change)
	} else if a.change.Set.NeedConflictsTopic() {
		err = view.CheckConflictsName()
	}
	if err != nil {
		a.reject(errcode.InvalidConfig, err)
	}
}

// size returns an upper bound on the encoded size of the response.
func (l *alterations) size() int {
	const row = 16 // upper bound on the fixed part of a row and of the response
	size := row
	for i := range l.list {
		size += row + len(l.list[i].name) + len(l.list[i].text)
	}
	return size
}

// message returns the error message, or the note about kept configs, or nil.
func (a *alteration) message() *string {
	if a.code == errcode.None && a.text == "" {
		return nil
	}
	return &a.text
}

// alterRoundTimeout is the time allowed for each further round of request.ParallelMax changes.
const alterRoundTimeout = time.Second

// alterContext returns the context for changing n resources. The requests carry no timeout.
func (h *Handler) alterContext(c *request.Call, n int) (context.Context, context.CancelFunc) {
	timeout := h.Config.AutoCreateTimeout + time.Duration(n/request.ParallelMax)*alterRoundTimeout
	return h.ChangeContext(c, int32(min(timeout, request.ChangeTimeoutMax).Milliseconds()))
}

// AlterConfigs handles AlterConfigs v0-2, which replaces the configs of each resource. Unlike
// Kafka, it keeps the omitted ones that protect data: see finishReplacement.
func (h *Handler) AlterConfigs(c *request.Call, req *kmsg.AlterConfigsRequest) error {
	ctx, cancel := h.alterContext(c, len(req.Resources))
	defer cancel()
	find, all := c.ConfirmedResolver(ctx), h.newAlterations(c, len(req.Resources))
	for i := range req.Resources {
		requested := &req.Resources[i]
		a := all.add(h, &find, resource{requested.ResourceType, requested.ResourceName})
		if a == nil || a.code != errcode.None {
			continue
		}
		if find.Unconfirmed { // stale metadata cannot tell which omissions are safe
			a.reject(errcode.RequestTimedOut, errors.New(msgUnconfirmed))
			continue
		}
		edit := all.configs.edit(a, find.View)
		for i := 0; i < len(requested.Configs) && a.code == errcode.None; i++ {
			edit.apply(kmsg.IncrementalAlterConfigOpSet, requested.Configs[i].Name, requested.Configs[i].Value)
		}
		edit.authorizeLetters(h, &find.Guard, false)
		edit.finishReplacement()
	}
	all.execute(ctx, h, c, req.ValidateOnly)
	for i := range all.list {
		all.list[i].reportKept(h, req.ValidateOnly)
	}

	resp := kmsg.NewPtrAlterConfigsResponse()
	return request.ReplyRows(c, all.size(), resp, &resp.Resources, len(all.list), func(i int) kmsg.AlterConfigsResponseResource {
		a, row := &all.list[i], kmsg.NewAlterConfigsResponseResource()
		row.ResourceType, row.ResourceName, row.ErrorCode, row.ErrorMessage = a.kind, a.name, int16(a.code), a.message()
		return row
	})
}

// IncrementalAlterConfigs handles IncrementalAlterConfigs v0-1 (KIP-339), which changes only the
// named configs.
func (h *Handler) IncrementalAlterConfigs(c *request.Call, req *kmsg.IncrementalAlterConfigsRequest) error {
	ctx, cancel := h.alterContext(c, len(req.Resources))
	defer cancel()
	find, all := c.ConfirmedResolver(ctx), h.newAlterations(c, len(req.Resources))
	for i := range req.Resources {
		requested := &req.Resources[i]
		a := all.add(h, &find, resource{requested.ResourceType, requested.ResourceName})
		if a == nil || a.code != errcode.None {
			continue
		}
		edit := all.configs.edit(a, find.View)
		copied := c.FromCopier && a.target.group != ""
		for i := 0; i < len(requested.Configs) && a.code == errcode.None; i++ {
			config := &requested.Configs[i]
			if !copied || !edit.copyOwner(config) {
				edit.apply(config.Op, config.Name, config.Value)
			}
		}

		// The copier may alter the cluster, so it could give itself every right that is checked here.
		if !copied {
			edit.authorizeLetters(h, &find.Guard, true)
		}
		edit.finish()
	}
	all.execute(ctx, h, c, req.ValidateOnly)
	resp := kmsg.NewPtrIncrementalAlterConfigsResponse()
	return request.ReplyRows(c, all.size(), resp, &resp.Resources, len(all.list), func(i int) kmsg.IncrementalAlterConfigsResponseResource {
		a, row := &all.list[i], kmsg.NewIncrementalAlterConfigsResponseResource()
		row.ResourceType, row.ResourceName, row.ErrorCode, row.ErrorMessage = a.kind, a.name, int16(a.code), a.message()
		return row
	})
}
