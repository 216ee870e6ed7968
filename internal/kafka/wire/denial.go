package wire

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// NeedsPrefix begins the message of each denial, whether the broker or a client words it.
const NeedsPrefix = "not authorized: this needs "

// NeedsSuperUser is the message of a denial that no ACL can end.
const NeedsSuperUser = NeedsPrefix + "a super user"

// NeedsSubscribedTopics is the message of a denial for a group's topics, whose names stay hidden.
const NeedsSubscribedTopics = NeedsPrefix + "DESCRIBE on each topic that the group's members read"

// Needs returns the message of a denied operation, such as "not authorized: this needs READ on the
// topic".
func Needs(op kmsg.ACLOperation, of kmsg.ACLResourceType) string {
	noun := strings.ToLower(of.String())
	if of == kmsg.ACLResourceTypeTransactionalId {
		noun = "transactional ID"
	}
	return NeedsPrefix + op.String() + " on the " + noun
}
