package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// alteration is the config change for one resource.
type alteration struct {
	resource
	target configTarget
	change metadata.Change
	named  map[string]bool // config names in the request
	code   errcode.Code
	text   string
}

func (a *alteration) reject(code errcode.Code, err error) {
	if a.code == errcode.None {
		a.code, a.text = code, err.Error()
	}
}

// alterations holds the config changes of one request.
type alterations struct {
	list  []alteration
	index map[resource]int
}

func newAlterations(n int) *alterations {
	return &alterations{make([]alteration, 0, n), make(map[resource]int, n)}
}

// add registers a resource of the request. If the resource is a duplicate, add rejects its first
// row and returns nil.
func (l *alterations) add(h *Handler, find *request.TopicResolver, r resource) *alteration {
	if first, again := l.index[r]; again {
		l.list[first].reject(errcode.InvalidRequest, errors.New("duplicate resource in request"))
		return nil
	}
	l.index[r] = len(l.list)
	l.list = append(l.list, alteration{resource: r, named: make(map[string]bool)})
	a := &l.list[len(l.list)-1]
	var err error
	if a.target, a.code, err = h.resolveResource(find, r); err != nil {
		a.text = err.Error()
	}
	return a
}

// execute applies the changes that were not rejected.
func (l *alterations) execute(ctx context.Context, node request.Node, validateOnly bool) {
	for i := range l.list {
		l.list[i].protectOffsetsTopic()
	}
	if validateOnly {
		return
	}
	request.Parallel(len(l.list), func(i int) {
		a := &l.list[i]
		if a.code != errcode.None || !a.change.Replace && len(a.change.Set)+len(a.change.Unset) == 0 {
			return
		}
		var err error
		if a.target.topic != nil {
			err = node.AlterTopic(ctx, a.target.topic, a.change)
		} else {
			err = node.AlterNodes(ctx, a.target.node, a.change)
		}
		if err != nil {
			a.reject(errcode.OfChange(err), err)
		}
	})
}

// protectOffsetsTopic rejects time or size retention on __consumer_offsets, which would delete live
// consumer groups. The coordinators remove outdated records themselves.
func (a *alteration) protectOffsetsTopic() {
	if a.target.topic == nil || !metadata.IsInternal(a.target.topic.Name) {
		return
	}
	for _, name := range []string{"retention.ms", "retention.bytes"} {
		value, set := a.change.Set[name]
		if set && value != "-1" || !set && (a.change.Replace || slices.Contains(a.change.Unset, name)) {
			a.reject(errcode.InvalidConfig, fmt.Errorf("%s of %s must be -1", name, a.target.topic.Name))
		}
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

// message returns the error message, or nil if there is no error.
func (a *alteration) message() *string {
	if a.code == errcode.None {
		return nil
	}
	return &a.text
}

// AlterConfigs handles AlterConfigs v0-2, which replaces all configs of each resource.
func (h *Handler) AlterConfigs(c *request.Call, req *kmsg.AlterConfigsRequest) error {
	ctx, cancel := h.ChangeContext(c, 0)
	defer cancel()
	find, all := h.ConfirmedResolver(ctx), newAlterations(len(req.Resources))
	for i := range req.Resources {
		requested := &req.Resources[i]
		a := all.add(h, &find, resource{requested.ResourceType, requested.ResourceName})
		if a == nil || a.code != errcode.None {
			continue
		}
		a.change.Replace = true
		for _, config := range requested.Configs {
			a.set(config.Name, config.Value)
		}
	}
	all.execute(ctx, h.Node, req.ValidateOnly)
	return c.Reply(all.size(), func() kmsg.Response {
		resp := kmsg.NewPtrAlterConfigsResponse()
		for i := range all.list {
			a, row := &all.list[i], kmsg.NewAlterConfigsResponseResource()
			row.ResourceType, row.ResourceName, row.ErrorCode, row.ErrorMessage = a.kind, a.name, int16(a.code), a.message()
			resp.Resources = append(resp.Resources, row)
		}
		return resp
	})
}

// IncrementalAlterConfigs handles IncrementalAlterConfigs v0-1 (KIP-339), which changes only the
// named configs.
func (h *Handler) IncrementalAlterConfigs(c *request.Call, req *kmsg.IncrementalAlterConfigsRequest) error {
	ctx, cancel := h.ChangeContext(c, 0)
	defer cancel()
	find, all := h.ConfirmedResolver(ctx), newAlterations(len(req.Resources))
	for i := range req.Resources {
		requested := &req.Resources[i]
		a := all.add(h, &find, resource{requested.ResourceType, requested.ResourceName})
		if a == nil || a.code != errcode.None {
			continue
		}
		for _, config := range requested.Configs {
			switch config.Op {
			case kmsg.IncrementalAlterConfigOpSet:
				a.set(config.Name, config.Value)
			case kmsg.IncrementalAlterConfigOpDelete:
				a.unset(config.Name, find.View)
			case kmsg.IncrementalAlterConfigOpAppend, kmsg.IncrementalAlterConfigOpSubtract:
				a.editList(config.Name, config.Value, config.Op)
			default:
				a.reject(errcode.InvalidRequest, fmt.Errorf("config %.100s: unknown operation %d", config.Name, config.Op))
			}
		}
	}
	all.execute(ctx, h.Node, req.ValidateOnly)
	return c.Reply(all.size(), func() kmsg.Response {
		resp := kmsg.NewPtrIncrementalAlterConfigsResponse()
		for i := range all.list {
			a, row := &all.list[i], kmsg.NewIncrementalAlterConfigsResponseResource()
			row.ResourceType, row.ResourceName, row.ErrorCode, row.ErrorMessage = a.kind, a.name, int16(a.code), a.message()
			resp.Resources = append(resp.Resources, row)
		}
		return resp
	})
}

// markNamed records a config name and rejects duplicates.
func (a *alteration) markNamed(name string) {
	if a.named[name] {
		a.reject(errcode.InvalidRequest, fmt.Errorf("duplicate config %.100s in request", name))
	}
	a.named[name] = true
}

// lookUp returns the definition of a config to be changed, and rejects unknown names.
func (a *alteration) lookUp(name string) (s settings.Setting, ok bool) {
	a.markNamed(name)
	find := settings.Broker
	if a.target.topic != nil {
		find = settings.Topic
	}
	s, err := find(name)
	if err != nil {
		a.reject(errcode.InvalidConfig, err)
	}
	return s, err == nil
}

// set validates a value and adds it to the change.
func (a *alteration) set(name string, value *string) {
	s, ok := a.lookUp(name)
	if !ok {
		return
	}
	if value == nil {
		a.reject(errcode.InvalidRequest, fmt.Errorf("config %s has no value", name))
		return
	}
	text, err := validateValue(s, *value)
	switch {
	case err != nil:
		a.reject(errcode.InvalidConfig, err)
	case a.target.topic == nil && !s.Dynamic:
		a.reject(errcode.InvalidRequest, fmt.Errorf("%s cannot be changed dynamically: set it at broker startup", name))
	}
	if a.change.Set == nil {
		a.change.Set = make(metadata.Settings)
	}
	a.change.Set[name] = text
}

// validateValue returns value without surrounding whitespace. The error is meant for the user.
func validateValue(s settings.Setting, value string) (string, error) {
	value = strings.TrimSpace(value)
	if err := s.Validate(value); err != nil {
		return "", fmt.Errorf("%s=%.100s: %w", s.Name, value, err)
	}
	return value, nil
}

// unset removes an override. An unknown config can be removed if it is set, since a newer version
// may have set it.
func (a *alteration) unset(name string, view *metadata.View) {
	own := view.Settings(a.target.node)
	if a.target.topic != nil {
		own = a.target.topic.Settings
	}
	if _, set := own[name]; set {
		a.markNamed(name)
	} else if _, ok := a.lookUp(name); !ok {
		return
	}
	a.change.Unset = append(a.change.Unset, name)
}

// editList appends to or subtracts from a list config. Every list config supports only its default
// value, so the edit is either a no-op or rejected.
func (a *alteration) editList(name string, value *string, op kmsg.IncrementalAlterConfigOp) {
	s, ok := a.lookUp(name)
	switch {
	case !ok:
		return
	case !s.Type.List():
		a.reject(errcode.InvalidConfig, fmt.Errorf("%s is not a list: cannot append or subtract", name))
		return
	case value == nil:
		a.reject(errcode.InvalidRequest, fmt.Errorf("config %s has no value", name))
		return
	}
	list := strings.Split(s.Default, ",")
	for word := range strings.SplitSeq(*value, ",") {
		word = strings.TrimSpace(word)
		at := slices.Index(list, word)
		switch {
		case op == kmsg.IncrementalAlterConfigOpSubtract && at >= 0:
			list = slices.Delete(list, at, at+1)
		case op == kmsg.IncrementalAlterConfigOpAppend && at < 0:
			list = append(list, word)
		}
	}
	if _, err := validateValue(s, strings.Join(list, ",")); err != nil {
		a.reject(errcode.InvalidConfig, err)
	}
}
