package node

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/oncemq/oncemq/internal/cluster/bootstrap"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
)

func TestFoundersLogAndPinTheClusterID(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3)
		otherID := c.nodes[0].ClusterID()
		c.stopAll()
		for i := range c.fs {
			c.fs[i] = memfs.New()
		}
		c.logs = make([]logtest.Buffer, 3)
		c.startAll()
		id := c.nodes[0].ClusterID()
		c.stopAll()
		for i := range c.logs {
			if log := c.logs[i].String(); !strings.Contains(log, `new cluster in an empty data directory" cluster=`+id) {
				t.Errorf("node %d did not log the new cluster:\n%s", i+1, log)
			}
		}

		c.configure = func(cfg *Config) { cfg.ClusterID = otherID }
		if err := c.start(0); !errors.Is(err, ErrWrongCluster) {
			t.Errorf("start with another cluster's id: %v, want ErrWrongCluster", err)
		}
		c.configure = func(cfg *Config) { cfg.ClusterID = id }
		c.startAll()
		c.stopAll()

		// All volumes are unmounted, so no other founder could reject the empty directories.
		for i := range c.fs {
			c.fs[i] = memfs.New()
			if err := c.start(i); !errors.Is(err, ErrNoCluster) {
				t.Errorf("node %d on an empty disk: %v, want ErrNoCluster", i+1, err)
			}
			if names, err := c.fs[i].List("."); err != nil || len(names) > 0 {
				t.Errorf("node %d left %v on the empty disk (%v)", i+1, names, err)
			}
		}
	})
}

// A founder that crashed after storing the cluster id, but before creating its state file, still
// belongs to that cluster.
func TestClusterIDOfFounderWithoutStateFile(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 1)
		c.stopAll()
		c.fs[0] = memfs.New()
		e := env(t, c.fs[0], 0)
		identity, err := bootstrap.OpenIdentity(bootstrap.IdentityConfig{
			FS: e.FS, Dir: config.Dir, Random: e.Random, Self: c.founders[0], Founders: c.founders, Logger: e.Logger,
		})
		if err == nil {
			err = identity.Bootstrap(t.Context(), nil)
		}
		if err != nil {
			t.Fatal(err)
		}
		c.configure = func(cfg *Config) { cfg.ClusterID = bootstrap.FormatClusterID(identity.Cluster()) }
		c.startAll()
		c.stopAll()
	})
}
