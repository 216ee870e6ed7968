package node

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/transport"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
)

// A founder that crashed between bootstrap and registration must not cause a fatal error about the
// replication factor.
func TestCreateBeforeAllFoundersHaveRegistered(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := &testCluster{t: t, net: memnet.New(), nodes: make([]*Node, 3), boots: make([]byte, 3)}
		for _, a := range []string{"node1:9192", "node2:9192", "node3:9192"} {
			c.founders = append(c.founders, a)
			c.fs = append(c.fs, memfs.New())
		}
		e := env(t, c.fs[2], 0)
		identity, err := bootstrap.OpenIdentity(bootstrap.IdentityConfig{
			FS: c.fs[2], Dir: config.Dir, Random: e.Random, Self: c.founders[2], Founders: c.founders, Logger: e.Logger,
		})
		if err != nil {
			t.Fatal(err)
		}
		third := transport.Listen(c.net.Listen(c.founders[2]), nil, e.Logger, nil, identity.HandleRequest)
		defer third.Close()
		done := make(chan error, 2)
		for i := range 2 {
			go func() { done <- c.start(i) }()
		}
		for range 2 {
			if err := <-done; err != nil {
				t.Fatal(err)
			}
		}
		defer c.stopAll()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		_, err = c.nodes[0].CreateTopic(ctx, newTopic("early", 1, -1), false)
		if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, metadata.ErrInvalidReplication) {
			t.Errorf("CreateTopic = %v, want a timeout and no ErrInvalidReplication", err)
		}
		for _, wrong := range []NewTopic{
			{Name: "wrong", Assignment: [][]int32{{1, 3}, {2, 4}}}, {Name: "wrong", Assignment: [][]int32{{3}, {3, 3}}}, newTopic("wrong", 1, 4),
		} {
			began := time.Now()
			_, err := c.nodes[0].CreateTopic(t.Context(), wrong, true)
			if took := time.Since(began); err == nil || took > time.Second {
				t.Errorf("%+v: %v after %s", wrong, err, took)
			}
		}
		created := make(chan error, 1)
		go func() {
			_, err := c.nodes[0].CreateTopic(t.Context(), NewTopic{Name: "early", Assignment: [][]int32{{1, 3}, {3, 2}}}, true)
			created <- err
		}()
		time.Sleep(5 * time.Second)
		if len(created) > 0 {
			t.Errorf("CreateTopic returned %v before the node had registered", <-created)
		}
		third.Close()
		if err := c.start(2); err != nil {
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
		c := startCluster(t, 3)
		defer c.stopAll()
		n := c.nodes[0]
		if err := n.awaitFounders(t.Context(), newTopic("brief", 8, 3)); err != nil {
			t.Fatal(err)
		}
		for range 30 {
			command, err := n.planTopic(newTopic("brief", 8, 3))
			if err != nil {
				t.Fatal(err)
			}
			if _, err := n.client.Propose(t.Context(), command); err != nil {
				t.Fatal(err)
			}
			if _, err := n.client.Propose(t.Context(), &metadata.DeleteTopic{Name: "brief", ID: command.ID, Time: 1}); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(30 * time.Second)
		for i, n := range c.nodes {
			if left := len(n.members.All()); left != 1 {
				t.Errorf("node %d: %d members, want only the metadata group", i+1, left)
			}
		}
	})
}
