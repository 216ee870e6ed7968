package fetch

import (
	"time"

	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/request"
)

// revocationInterval is how often a long poll checks whether the ACLs have changed.
const revocationInterval = 500 * time.Millisecond

func (f *fetchCall) resolver() request.TopicResolver { return f.handler.Resolver(f.ctx, f.access) }

// checkInterval returns how often a wait of at most timeout must look for changes that do not wake
// it, or 0 for never. A wait that began with ACLs off checks them only when it wakes, which is still
// before it returns any record.
func (f *fetchCall) checkInterval(timeout time.Duration) time.Duration {
	switch {
	case timeout > revocationInterval && f.handler.Node.Topics().ACLMode() != acl.Off:
		return revocationInterval
	case f.rack.local:
		return followerCheckInterval
	default:
		return 0
	}
}

// reauthorize admits all partitions again if the ACLs have changed, including the idle ones of a
// session. It reports whether it did, after which the request must be planned again.
func (f *fetchCall) reauthorize() bool {
	find := f.resolver()
	if find.Policy() == f.policy {
		return false
	}
	f.policy = find.Policy()
	if f.session != nil {
		s := f.session.State
		s.queue = f.partitions
		s.enqueueAll(f.policy)
		f.partitions = s.queue
	}
	for _, p := range f.partitions {
		f.admit(&find, p)
	}
	return true
}

// enqueueAll queues every partition of the session, to be admitted under a new policy.
func (s *sessionPartitions) enqueueAll(policy request.Policy) {
	s.policy = policy
	for _, p := range s.partitions {
		s.enqueue(p)
	}
}
