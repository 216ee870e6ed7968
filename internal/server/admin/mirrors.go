package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// mirrors serves one call's operation on mirrors.
type mirrors struct {
	h *Handler
	c *request.Call
}

// resolver returns a resolver on confirmed metadata, for an operation with the given rule.
func (m mirrors) resolver(ctx context.Context, operation string, rule request.Rule) (request.TopicResolver, error) {
	action := wire.KeyAdmin.String() + " " + operation
	find := m.h.Resolver(ctx, request.Access{Session: m.c.Session, Action: action, Rule: rule})
	find.Confirm()
	if find.Unconfirmed {
		return find, rejection{errcode.RequestTimedOut, msgUnconfirmed}
	}
	return find, nil
}

func unknownTopicID(id [16]byte) error {
	return rejection{errcode.UnknownTopicID, fmt.Sprintf("the topic with ID %x does not exist", id)}
}

// create handles adminapi.CreateMirror.
func (m mirrors) create(ctx context.Context, a adminapi.NewMirror) (none struct{}, err error) {
	if err := checkNewMirror(a); err != nil {
		return none, err
	}
	find, err := m.resolver(ctx, string(adminapi.CreateMirror), request.Rule{Topics: acl.Create, OrCluster: acl.Create})
	if err != nil {
		return none, err
	}

	t := topicCreation{requested: asTopic(a)}
	t.code, t.text = m.h.newCreationCheck(find).check(&t)
	if t.code == errcode.None && !m.c.AdmitMutation(int(t.spec.Partitions)) {
		t.code, t.text = errcode.ThrottlingQuotaExceeded, request.MsgMutationQuota
	}

	stored := metadata.MirrorNotes(a, m.h.Now().UnixMilli())
	maps.Copy(stored, t.spec.Settings)
	t.spec.Settings = stored

	t.execute(ctx, m.h, false)
	if t.code != errcode.None {
		return none, rejection{t.code, t.text}
	}
	return none, nil
}

// checkNewMirror validates what CreateTopics does not know.
func checkNewMirror(a adminapi.NewMirror) error {
	switch {
	case metadata.TraitsOf(a.Topic).Name != "":
		return rejection{errcode.InvalidTopic, "an internal topic cannot be a mirror"}
	case a.Source.Cluster == "" || a.Source.Topic == [16]byte{}:
		return rejection{errcode.InvalidRequest, "a mirror needs the cluster ID and the topic ID of its source"}
	}
	return checkSettingNames(a.Overridden)
}

func checkSettingNames(names []string) error {
	for _, name := range names {
		if _, err := settings.Topic(name); err != nil {
			return rejection{errcode.InvalidConfig, errcode.Bound(err.Error())}
		}
	}
	return nil
}

// asTopic returns the request that would create the mirror as an ordinary topic.
func asTopic(a adminapi.NewMirror) *kmsg.CreateTopicsRequestTopic {
	t := &kmsg.CreateTopicsRequestTopic{Topic: a.Topic, NumPartitions: a.Partitions, ReplicationFactor: a.Replication}
	if a.Replication == 0 {
		t.ReplicationFactor = -1
	}
	for _, name := range slices.Sorted(maps.Keys(a.Configs)) {
		t.Configs = append(t.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: new(a.Configs[name])})
	}
	return t
}

// override handles adminapi.OverrideMirrorSettings.
func (m mirrors) override(ctx context.Context, a adminapi.MirrorOverride) (none struct{}, err error) {
	if err := checkSettingNames(a.Names); err != nil {
		return none, err
	}
	find, err := m.resolver(ctx, string(adminapi.OverrideMirrorSettings), request.Rule{})
	if err != nil {
		return none, err
	}

	t, exists := find.View.ByID(a.Topic)
	if !exists {
		return none, unknownTopicID(a.Topic)
	}
	if err := t.CheckWriter(true); err != nil {
		return none, rejection{errcode.PolicyViolation, err.Error()}
	}
	return none, m.h.Node.AlterTopic(ctx, t, t.OverrideChange(a.Names))
}

// describe handles adminapi.DescribeMirrors.
func (m mirrors) describe(ctx context.Context, a adminapi.DescribeMirrorsArguments) ([]adminapi.Mirror, error) {
	isMirror := func(t *metadata.Topic) (adminapi.Mirror, bool) { return t.Mirror(), t.IsMirror() }
	return describeEach(ctx, m, string(adminapi.DescribeMirrors), a.Topic, isMirror)
}

// describePromotions handles adminapi.DescribePromotions.
func (m mirrors) describePromotions(ctx context.Context, a adminapi.DescribeMirrorsArguments) ([]adminapi.Promotion, error) {
	return describeEach(ctx, m, string(adminapi.DescribePromotions), a.Topic, (*metadata.Topic).Promotion)
}

// describeEach describes the topic with a name, or all in the order of their names if that is empty.
// It omits those that describe rejects, and those that the client may not describe.
func describeEach[T any](ctx context.Context, m mirrors, operation, name string, describe func(*metadata.Topic) (T, bool)) ([]T, error) {
	find, err := m.resolver(ctx, operation, request.Rule{Topics: acl.Describe})
	if err != nil {
		return nil, err
	}

	var topics []*metadata.Topic
	if name == "" {
		topics = find.View.All()
		slices.SortFunc(topics, func(a, b *metadata.Topic) int { return strings.Compare(a.Name, b.Name) })
	} else if t, exists := find.View.ByName(name); exists {
		topics = append(topics, t)
	}

	list := []T{}
	for _, t := range topics {
		if described, ok := describe(t); ok && find.ListsTopic(t.Name) {
			list = append(list, described)
		}
	}
	return list, nil
}

// setState handles adminapi.SetMirrorState.
//
// No node may accept the copier once another accepts producers, or a mirrored batch could follow a
// produced one. So a promotion first waits until every node has the seal or has lost its lease. The
// call that sealed has waited too, but it may have failed or still be running.
func (m mirrors) setState(ctx context.Context, a adminapi.MirrorChange) (none struct{}, err error) {
	find, err := m.resolver(ctx, string(adminapi.SetMirrorState), request.Rule{})
	if err != nil {
		return none, err
	}
	if err := checkMirrorChange(a); err != nil {
		return none, err
	}
	topics, err := topicsToChange(find.View, a)
	if err != nil {
		return none, err
	}

	if a.State == adminapi.MirrorPromoted {
		if err := m.h.Node.AwaitChanges(ctx); err != nil {
			return none, err
		}
	}

	errs := make([]error, len(topics))
	request.Parallel(len(topics), func(i int) { errs[i] = m.change(ctx, topics[i], a) })
	for _, err := range errs {
		if err != nil {
			return none, err
		}
	}
	return none, m.h.Node.AwaitChanges(ctx)
}

// checkpointMax is the last millisecond of the year 9999. JSON has no form for a later time.
const checkpointMax = 253_402_300_799_999

func checkMirrorChange(a adminapi.MirrorChange) error {
	states := []adminapi.MirrorState{adminapi.MirrorCopying, adminapi.MirrorSealed, adminapi.MirrorPromoted}
	if !slices.Contains(states, a.State) || len(a.Topics) > adminapi.MirrorChangeTopicsMax {
		text := fmt.Sprintf("expected one of the states %q, and at most %d topics", states, adminapi.MirrorChangeTopicsMax)
		return rejection{errcode.InvalidRequest, text}
	}

	switch p := a.Promotion; {
	case p == nil:
	case a.State != adminapi.MirrorPromoted || len(p.Checkpoints) != len(a.Topics):
		return rejection{errcode.InvalidRequest, "a promotion needs the state promoted, and one checkpoint for each topic"}
	case len(p.KeysComplete) > 0 && len(p.KeysComplete) != len(a.Topics):
		return rejection{errcode.InvalidRequest, "keys_complete must be empty, or have one element for each topic"}
	case slices.ContainsFunc(p.Checkpoints, func(at int64) bool { return at < 0 || at > checkpointMax }):
		return rejection{errcode.InvalidRequest, "a checkpoint must be 0 or a time in Unix milliseconds"}
	}
	return nil
}

// topicsToChange returns the mirrors that are not in the wanted state yet, or an error if one of the
// topics cannot get there. So a repeated promotion does not replace what a topic remembers.
func topicsToChange(view *metadata.View, a adminapi.MirrorChange) (topics []*metadata.Topic, _ error) {
	for _, id := range a.Topics {
		t, exists := view.ByID(id)
		if !exists {
			return nil, unknownTopicID(id)
		}

		switch from := t.MirrorState(); {
		case from == adminapi.MirrorPromoted && a.State == adminapi.MirrorCopying:
			return nil, rejection{errcode.PolicyViolation, fmt.Sprintf("topic %q is not a mirror", t.Name)}
		case from == adminapi.MirrorCopying && a.State == adminapi.MirrorPromoted:
			return nil, rejection{errcode.PolicyViolation, fmt.Sprintf("mirror %q is not sealed", t.Name)}
		case from != a.State && from != adminapi.MirrorPromoted:
			topics = append(topics, t)
		}
	}
	return topics, nil
}

// change commits the new state of one mirror. It fails if another call has changed the mirror to a
// different state meanwhile.
func (m mirrors) change(ctx context.Context, t *metadata.Topic, a adminapi.MirrorChange) error {
	err := m.h.Node.AlterTopic(ctx, t, m.plan(t, a))
	if !errors.Is(err, metadata.ErrInvalidSetting) {
		return err
	}

	if err := m.h.Node.Refresh(ctx); err != nil {
		return rejection{errcode.RequestTimedOut, msgUnconfirmed}
	}
	if current, exists := m.h.Node.Topics().ByID(t.ID); exists && current.MirrorState() == a.State {
		return nil
	}
	return rejection{errcode.PolicyViolation, fmt.Sprintf("another command has changed mirror %q: try again", t.Name)}
}

// plan returns the change for one of a.Topics.
func (m mirrors) plan(t *metadata.Topic, a adminapi.MirrorChange) metadata.Change {
	if a.State != adminapi.MirrorPromoted {
		return t.MirrorChange(a.State)
	}

	// Retention resumes by this time, so one wrong clock must not decide it.
	p := adminapi.Promotion{Time: m.h.Node.ClusterTime().UnixMilli()}
	if a.Promotion != nil {
		i := slices.Index(a.Topics, t.ID)
		p.Forced = &a.Promotion.Forced
		p.Checkpoint = a.Promotion.Checkpoints[i]
		if len(a.Promotion.KeysComplete) > 0 {
			p.KeysComplete = a.Promotion.KeysComplete[i]
		}
	}
	return t.PromotionChange(p)
}
