package request

import (
	"cmp"
	"slices"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

const msgCopierDenied = "the client ID " + adminapi.CopierClientID + " needs ALTER on the cluster"

// CheckWriter keeps the copier to mirrors, and other clients away from them and from topics that are
// handed over. It returns errcode.None if the client may write to the topic, and otherwise a code with
// its message.
//
// No topic becomes a mirror, so only the copier's requests also need a Fence.
func (g *Guard) CheckWriter(topic *metadata.Topic, copier bool, retriable errcode.Code) (errcode.Code, string) {
	if copier && !g.Authorize(acl.Alter, acl.Cluster) {
		return g.DenialCode(errcode.ClusterAuthorizationFailed, retriable), msgCopierDenied
	}
	return g.checkPolicy(topic, retriable, func(t *metadata.Topic) error { return cmp.Or(t.CheckWriter(copier), t.CheckHandover()) })
}

// CheckProducer is CheckWriter for a producer's batch. It leaves a handover to the partition, which
// alone can tell a new batch from the retry of a stored one.
func (g *Guard) CheckProducer(topic *metadata.Topic) (errcode.Code, string) {
	return g.checkPolicy(topic, errcode.NotLeaderOrFollower, func(t *metadata.Topic) error { return t.CheckWriter(false) })
}

// checkPolicy confirms the metadata before it rejects a topic, because POLICY_VIOLATION is final. If
// that fails, the code is retriable.
func (g *Guard) checkPolicy(topic *metadata.Topic, retriable errcode.Code, check func(*metadata.Topic) error) (errcode.Code, string) {
	if check(topic) == nil {
		return errcode.None, ""
	}

	g.refresh()
	current, exists := g.View.ByID(topic.ID)
	if g.Unconfirmed || !exists {
		return retriable, errcode.MsgTopicUnconfirmed
	}
	if err := check(current); err != nil {
		return errcode.PolicyViolation, err.Error()
	}
	return errcode.None, ""
}

// CheckGroupCopier is CheckWriter for the copier's change of a group's configs. Nothing ties a group to
// a mirror, so any mirror that is being copied will do. None is left after a whole promotion.
func (g *Guard) CheckGroupCopier() (errcode.Code, string) {
	if !g.Authorize(acl.Alter, acl.Cluster) {
		return g.DenialCode(errcode.ClusterAuthorizationFailed, errcode.RequestTimedOut), msgCopierDenied
	}

	g.refresh()
	switch {
	case g.Unconfirmed:
		return errcode.RequestTimedOut, ErrUnconfirmed.Error()
	case !slices.ContainsFunc(g.View.All(), func(t *metadata.Topic) bool { return t.MirrorState() == adminapi.MirrorCopying }):
		return errcode.PolicyViolation, "the client ID " + adminapi.CopierClientID + " can change a group only while a mirror is being copied"
	}
	return errcode.None, ""
}

// Fence returns a function that reports whether all of the topics still accept the copier. Once a seal
// has passed the metadata barrier, it is false on every node.
func (e *Env) Fence(topics ...[16]byte) partition.Fence {
	return func() bool {
		if !e.Node.Leased() { // first, because a lease says nothing about a view that was read earlier
			return false
		}

		view := e.Node.Topics()
		for _, id := range topics {
			if topic, exists := view.ByID(id); !exists || topic.MirrorState() != adminapi.MirrorCopying {
				return false
			}
		}
		return true
	}
}
