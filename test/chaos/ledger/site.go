package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
)

const (
	nodes    = 3
	password = "ledger-chaos-test" // of all users but the copier's
	// The groups' timeouts are short, so that a pause of a few seconds outlasts them.
	sessionTimeout = 6 * time.Second
	lockDuration   = 4 * time.Second
)

// site is a cluster that requires logins and enforces ACLs. Its admin's profile has the site's
// name.
type site struct {
	name string
	chaos.OnceMQ
}

func (w *world) startSites(ctx context.Context) (err error) {
	w.Logf("starting the clusters and the databases")
	if err := os.WriteFile(w.Path("password"), []byte(password), 0o600); err != nil {
		return err
	}
	if w.prod, err = w.startSite(ctx, "prod"); err != nil {
		return err
	}
	if w.standby, err = w.startSite(ctx, "standby"); err != nil {
		return err
	}
	w.active = w.prod

	return nil
}

func (w *world) startSite(ctx context.Context, name string) (*site, error) {
	cluster, err := w.StartCluster(ctx, brokerproc.ClusterConfig{
		Dir:   name,
		Nodes: nodes,
		Args: []string{
			"--peer-tls=off", "--sasl", "SCRAM-SHA-512",
			"--bootstrap-user", "admin", "--bootstrap-password-file", w.Path("password"),
		},
		Set: []string{
			"offsets.topic.num.partitions=3",
			"group.initial.rebalance.delay.ms=0",
			"group.share.max.delivery.count.limit=25",
			"group.share.min.heartbeat.interval.ms=1000",
			"group.share.heartbeat.interval.ms=1000",
			fmt.Sprint("group.share.min.session.timeout.ms=", sessionTimeout.Milliseconds()),
			fmt.Sprint("group.share.session.timeout.ms=", sessionTimeout.Milliseconds()),
			fmt.Sprint("group.share.min.record.lock.duration.ms=", lockDuration.Milliseconds()),
			fmt.Sprint("group.share.record.lock.duration.ms=", lockDuration.Milliseconds()),
		},
	})
	if err != nil {
		return nil, err
	}
	s := &site{name: name, OnceMQ: chaos.OnceMQ{Cluster: cluster}}
	return s, w.saveProfile(ctx, s, name, "admin")
}

// saveProfile waits until the user can log in.
func (w *world) saveProfile(ctx context.Context, s *site, profile, user string) error {
	return w.Oncemq(ctx, "profile", "create", profile, "-b", s.bootstrap(), "--check",
		"--user", user, "--password-file", w.Path("password"))
}

func (s *site) bootstrap() string { return strings.Join(s.Addrs(), ",") }

// nodeSet is some nodes of a site, whose restart ends when the site is ready.
type nodeSet struct {
	chaos.Nodes
	run *chaos.Run
}

func (w *world) allOf(s *site) nodeSet { return nodeSet{Nodes: chaos.All(s), run: w.Run} }

func (n nodeSet) Restart(ctx context.Context) error {
	if err := n.Nodes.Restart(ctx); err != nil {
		return err
	}
	return n.run.AwaitReady(ctx, n.Cluster)
}
