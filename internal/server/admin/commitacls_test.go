package admin

import (
	"context"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// failingNode fails its second change.
type failingNode struct {
	request.Node
	changes int
}

func (n *failingNode) Execute(context.Context, metadata.Command) error {
	if n.changes++; n.changes == 2 {
		return context.DeadlineExceeded
	}
	return nil
}

// A request that fails halfway must leave no ACL that allows without those that deny.
func TestPartialACLRequestNeverWidensAccess(t *testing.T) {
	changes := make([]aclChange, 4*metadata.ACLsPerCommandMax)
	for i := range changes {
		changes[i].Permission = acl.Allow - acl.Permission(i%2)
	}
	h := New(&request.Env{Now: time.Now, Node: &failingNode{}})
	h.commitACLs(t.Context(), nil, changes, acl.Deny, func(list []acl.ACL) metadata.Command { return &metadata.CreateACLs{ACLs: list} })
	for i, c := range changes {
		want := errcode.RequestTimedOut
		if c.Permission == acl.Deny && i < len(changes)/2 {
			want = errcode.None
		}
		if c.result.code != want {
			t.Fatalf("%s ACL %d: code = %d, want %d", c.Permission, i, c.result.code, want)
		}
	}
}
