//go:build integration

package node_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// A founder that crashed between bootstrap and registration must not cause a fatal error about the
// replication factor.
func TestCreateBeforeAllFoundersHaveRegistered(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.NewCluster(t, 3)
		e := nodetest.Env(t, c.Disk(3), 0)
		identity, err := bootstrap.OpenIdentity(bootstrap.IdentityConfig{
			FS: c.Disk(3), Dir: nodetest.Config.Dir, Random: e.Random, Self: c.Address(3), Founders: c.Founders(), Logger: e.Logger,
		})
		if err != nil {
			t.Fatal(err)
		}
		third := transport.Listen(c.Net.Listen(c.Address(3)), nil, e.Logger, nil, identity.HandleRequest)
		defer third.Close()
		done := make(chan error, 2)
		for _, id := range nodetest.IDs(1, 2) {
			go func() { done <- c.Start(id) }()
		}
		for range 2 {
			if err := <-done; err != nil {
				t.Fatal(err)
			}
		}
		defer c.StopAll()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		_, err = c.Node(1).CreateTopic(ctx, nodetest.NewTopic("early", 1, -1), false)
		if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, metadata.ErrInvalidReplication) {
			t.Errorf("CreateTopic = %v, want a timeout and no ErrInvalidReplication", err)
		}
		for _, wrong := range []node.NewTopic{
			{Name: "wrong", Assignment: [][]int32{{1, 3}, {2, 4}}}, {Name: "wrong", Assignment: [][]int32{{3}, {3, 3}}}, nodetest.NewTopic("wrong", 1, 4),
		} {
			began := time.Now()
			_, err := c.Node(1).CreateTopic(t.Context(), wrong, true)
			if took := time.Since(began); err == nil || took > time.Second {
				t.Errorf("%+v: %v after %s", wrong, err, took)
			}
		}
		created := make(chan error, 1)
		go func() {
			_, err := c.Node(1).CreateTopic(t.Context(), node.NewTopic{Name: "early", Assignment: [][]int32{{1, 3}, {3, 2}}}, true)
			created <- err
		}()
		time.Sleep(5 * time.Second)
		if len(created) > 0 {
			t.Errorf("CreateTopic returned %v before the node had registered", <-created)
		}
		third.Close()
		if err := c.Start(3); err != nil {
			t.Fatal(err)
		}
		if err := <-created; err != nil {
			t.Error(err)
		}
	})
}

func TestTopicDeletedWhileOpeningLeavesNoReplicas(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.StartCluster(t, 3)
		defer c.StopAll()
		n := c.Node(1)
		if err := n.AwaitFounders(t.Context(), nodetest.NewTopic("brief", 8, 3)); err != nil {
			t.Fatal(err)
		}
		for range 30 {
			command, err := n.PlanTopic(nodetest.NewTopic("brief", 8, 3))
			if err != nil {
				t.Fatal(err)
			}
			if _, err := n.Metadata().Propose(t.Context(), command); err != nil {
				t.Fatal(err)
			}
			if _, err := n.Metadata().Propose(t.Context(), &metadata.DeleteTopic{Name: "brief", ID: command.ID, Time: 1}); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(30 * time.Second)
		for id, n := range c.All() {
			if left := len(n.Parts().Members.All()); left != 1 {
				t.Errorf("node %d: %d members, want only the metadata group", id, left)
			}
		}
	})
}
