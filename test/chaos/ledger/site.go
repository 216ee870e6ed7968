package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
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
	*brokerproc.Cluster
}

func (w *world) startSites(ctx context.Context) (err error) {
	w.logf("starting the clusters and the databases")
	if err := os.WriteFile(w.path("password"), []byte(password), 0o600); err != nil {
		return err
	}
	if w.prod, err = w.startSite("prod"); err != nil {
		return err
	}
	if w.standby, err = w.startSite("standby"); err != nil {
		return err
	}
	w.active = w.prod

	for _, s := range []*site{w.prod, w.standby} {
		if err := s.awaitReady(ctx); err != nil {
			return err
		}
		if err := w.saveProfile(ctx, s, s.name, "admin"); err != nil {
			return err
		}
	}
	return nil
}

func (w *world) startSite(name string) (*site, error) {
	cluster, err := brokerproc.StartCluster(brokerproc.ClusterConfig{
		Binary: w.binary,
		Dir:    w.path(name),
		Nodes:  nodes,
		Args: []string{
			"--peer-tls=off", "--sasl", "SCRAM-SHA-512",
			"--bootstrap-user", "admin", "--bootstrap-password-file", w.path("password"),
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
	w.closers = append(w.closers, cluster.Close)
	return &site{name: name, Cluster: cluster}, nil
}

// saveProfile waits until the user can log in.
func (w *world) saveProfile(ctx context.Context, s *site, profile, user string) error {
	return w.oncemq(ctx, "profile", "create", profile, "-b", s.bootstrap(), "--check",
		"--user", user, "--password-file", w.path("password"))
}

func (s *site) bootstrap() string { return strings.Join(s.Addrs(), ",") }

func (s *site) awaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	if _, err := s.AwaitReady(ctx); err != nil {
		return fmt.Errorf("%s: %w", s.name, err)
	}
	return nil
}

// checkRunning fails if a node has exited by itself. Call it between the site's faults.
func (s *site) checkRunning() error {
	for i := range nodes {
		if node := s.Node(i); node.Exited() {
			return fmt.Errorf("node %d of %s has exited:\n%s", i+1, s.name, node.Output())
		}
	}
	return nil
}

// nodeSet is a target of faults that has some nodes of a site.
type nodeSet struct {
	site    *site
	indexes []int
}

func (s *site) all() nodeSet { return nodeSet{site: s, indexes: []int{0, 1, 2}} }

func (n nodeSet) each(action func(*brokerproc.Broker) error) (err error) {
	for _, i := range n.indexes {
		err = errors.Join(err, action(n.site.Node(i)))
	}
	return err
}

func (n nodeSet) Pause() error  { return n.each((*brokerproc.Broker).Pause) }
func (n nodeSet) Resume() error { return n.each((*brokerproc.Broker).Resume) }

func (n nodeSet) Kill() error {
	if err := n.site.checkRunning(); err != nil {
		return err
	}
	return n.each((*brokerproc.Broker).Kill)
}

func (n nodeSet) Restart(ctx context.Context) error {
	for _, i := range n.indexes {
		if err := n.site.Start(i); err != nil {
			return err
		}
	}
	return n.site.awaitReady(ctx)
}
