// Package apachekafka runs Apache Kafka 4.4.0, so that chaos and conformance tests can compare
// OnceMQ with it under the same conditions.
//
// Each node is a combined KRaft broker and controller on loopback addresses, with three listeners:
// for clients, for other brokers and for controllers. With Config.Links, proxies in front of the
// last two can partition or slow all traffic between nodes.
//
// Tests of migrations also run earlier releases; see Config.Release.
package apachekafka

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

//go:embed pom.xml
var pom []byte

const (
	// clusterID is an arbitrary 16-byte ID for formatting the nodes.
	clusterID = "b25jZW1xLWNvbXBhcmUhIQ"
	// metadataVersion is the highest that every Release has.
	metadataVersion = 11
	// pollInterval is the time between readiness checks, and pollTimeout limits each check.
	pollInterval, pollTimeout = 100 * time.Millisecond, 2 * time.Second
)

// Download fetches Apache Kafka's jars with Maven and returns their directory, which is below dir.
func Download(ctx context.Context, dir string) (lib string, err error) {
	return DownloadRelease(ctx, dir, Current)
}

// DownloadRelease is Download for any release. Each needs its own dir.
func DownloadRelease(ctx context.Context, dir string, release Release) (lib string, err error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", fmt.Errorf("create directory for jars: %w", err)
	}
	file := filepath.Join(dir, "pom.xml")
	if err := os.WriteFile(file, pom, 0o644); err != nil {
		return "", fmt.Errorf("write pom.xml: %w", err)
	}
	lib = filepath.Join(dir, "lib")
	if release == Current {
		return lib, DownloadJars(ctx, file, lib)
	}
	return lib, DownloadJars(ctx, file, lib, "-Dkafka.version="+string(release))
}

// DownloadJars fetches the dependencies of a pom.xml into lib. It fails unless both mvn and java
// are installed. args are further arguments of mvn.
func DownloadJars(ctx context.Context, pom, lib string, args ...string) error {
	for _, name := range []string{"java", "mvn"} {
		if _, err := exec.LookPath(name); err != nil {
			return fmt.Errorf("java (17 or later) and mvn are needed for Apache Kafka: %w", err)
		}
	}

	// Tests run in several processes, and Maven 3.8 does not lock its repository while it fills it.
	lock, err := os.Create(filepath.Join(os.TempDir(), fmt.Sprintf("oncemq-maven-%d.lock", os.Getuid())))
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return fmt.Errorf("wait for other runs of Maven: %w", err)
	}

	cmd := exec.CommandContext(ctx, "mvn", "-q", "-B", "-f", pom, "dependency:copy-dependencies", "-DoutputDirectory="+lib)
	cmd.Args = append(cmd.Args, args...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("download Apache Kafka jars: %w\n%s", err, out)
	}
	return nil
}

// Config describes the cluster to run.
type Config struct {
	Lib   string   // directory of the jars
	Dir   string   // for the nodes' data and logs
	Nodes int      // at least 1
	Links bool     // put proxies between the nodes; Linux only
	Set   []string // broker settings, NAME=VALUE
	Heap  string   // per node, in java's syntax; "" means 512m

	// CA, if not nil, turns on TLS 1.3 for clients and between brokers, and issues the nodes'
	// certificates. The listener for controllers stays plaintext.
	CA *testcert.CA

	// Release is that of the jars. Links need the current one.
	Release Release

	// Brief turns off the JVM's optimizing compiler, which a short test pays for and does not profit
	// from. Never set it to measure Kafka's speed.
	Brief bool
}

// node holds a node's directory and addresses.
type node struct {
	dir                            string
	kafka, replication, controller string // HOST:PORT
	// The advertised addresses are those of the proxies, if there are any.
	advertisedReplication, advertisedController string
}

// Cluster is a set of nodes, numbered from 0. A restarted node keeps its directory and addresses.
// It is safe for concurrent use.
type Cluster struct {
	// Links is nil unless Config.Links is set.
	Links *Links
	cfg   Config
	nodes []node

	zooKeeper *zooKeeper // nil with KRaft

	mu        sync.Mutex
	processes []*Process // the latest process of each node
}

// Start formats and starts the nodes. It does not wait until they are ready.
func Start(ctx context.Context, cfg Config) (*Cluster, error) {
	if cfg.Heap == "" {
		cfg.Heap = "512m"
	}
	c := &Cluster{cfg: cfg, processes: make([]*Process, cfg.Nodes)}
	if err := c.assignAddrs(); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	if err := c.startZooKeeper(); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	for i := range c.nodes {
		if err := c.format(ctx, i); err != nil {
			return nil, errors.Join(err, c.Close())
		}
	}
	for i := range c.nodes {
		if err := c.Start(i); err != nil {
			return nil, errors.Join(err, c.Close())
		}
	}
	return c, nil
}

// assignAddrs picks addresses for all nodes and, with Config.Links, starts the proxies.
func (c *Cluster) assignAddrs() error {
	var replication, controllers, taken []string
	for i := range c.cfg.Nodes {
		n := node{dir: filepath.Join(c.cfg.Dir, fmt.Sprintf("kafka-%d", i+1))}
		for _, addr := range []*string{&n.kafka, &n.replication, &n.controller} {
			for *addr == "" || slices.Contains(taken, *addr) {
				var err error
				if *addr, err = brokerproc.FreeAddr(); err != nil {
					return err
				}
			}
			taken = append(taken, *addr)
		}
		n.advertisedReplication, n.advertisedController = n.replication, n.controller
		replication, controllers = append(replication, n.replication), append(controllers, n.controller)
		c.nodes = append(c.nodes, n)
	}
	if !c.cfg.Links {
		return nil
	}
	links, err := newLinks(replication, controllers, c.pids)
	if err != nil {
		return err
	}
	c.Links = links
	for i := range c.nodes {
		c.nodes[i].advertisedReplication, c.nodes[i].advertisedController = links.replication.Addr(i), links.controllers.Addr(i)
	}
	return nil
}

// pids returns the nodes' process IDs, with -1 for a node that has not been started.
func (c *Cluster) pids() []int {
	c.mu.Lock()
	defer c.mu.Unlock()
	var all []int
	for _, p := range c.processes {
		pid := -1
		if p != nil {
			pid = p.cmd.Process.Pid
		}
		all = append(all, pid)
	}
	return all
}

// Nodes returns the number of nodes.
func (c *Cluster) Nodes() int { return c.cfg.Nodes }

// Addr returns a node's HOST:PORT for Kafka clients.
func (c *Cluster) Addr(i int) string { return c.nodes[i].kafka }

// Addrs returns the client addresses of all nodes.
func (c *Cluster) Addrs() []string {
	var addrs []string
	for _, n := range c.nodes {
		addrs = append(addrs, n.kafka)
	}
	return addrs
}

// Data returns a node's directory.
func (c *Cluster) Data(i int) string { return c.nodes[i].dir }

// SetFirstOffset makes a partition that is yet to be created start at an offset. Kafka has no
// request for that, but it adopts an empty segment that it finds in a new partition's directory. All
// nodes must be running, because one that starts removes such a directory.
func (c *Cluster) SetFirstOffset(topic string, partition int32, offset int64) error {
	for _, n := range c.nodes {
		dir := filepath.Join(n.dir, "data", fmt.Sprint(topic, "-", partition))
		if err := os.Mkdir(dir, 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(dir, fmt.Sprintf("%020d.log", offset)), nil, 0o644); err != nil {
			return err
		}
	}
	return nil
}

// NodeID returns a node's broker ID.
func (c *Cluster) NodeID(i int) int32 { return int32(i + 1) }

// properties returns the contents of a node's server.properties.
func (c *Cluster) properties(i int) []byte {
	n := c.nodes[i]
	replication := min(3, c.cfg.Nodes)
	lines := slices.Concat(c.roleProperties(i), c.securityProperties(i), []string{
		"inter.broker.listener.name=REPLICATION",
		"log.dirs=" + filepath.Join(n.dir, "data"),
		fmt.Sprintf("offsets.topic.replication.factor=%d", replication),
		fmt.Sprintf("default.replication.factor=%d", replication),
		fmt.Sprintf("share.coordinator.state.topic.replication.factor=%d", replication),
		fmt.Sprintf("share.coordinator.state.topic.min.isr=%d", min(2, replication)),
	}, c.cfg.Set)
	return []byte(strings.Join(lines, "\n") + "\n")
}

// roleProperties returns a node's ID and listeners, and how it reaches the cluster's metadata.
func (c *Cluster) roleProperties(i int) []string {
	n := c.nodes[i]
	listeners := fmt.Sprintf("listeners=PLAINTEXT://%s,REPLICATION://%s", n.kafka, n.replication)
	advertised := fmt.Sprintf("advertised.listeners=PLAINTEXT://%s,REPLICATION://%s", n.kafka, n.advertisedReplication)
	if c.zooKeeper != nil {
		return append(c.zooKeeper.clientProperties(), fmt.Sprintf("broker.id=%d", c.NodeID(i)), listeners, advertised)
	}

	// Kafka before 3.9 rejects an advertised listener for controllers.
	if c.cfg.Release == Current {
		advertised += ",CONTROLLER://" + n.advertisedController
	}

	var voters []string
	for other, of := range c.nodes {
		voters = append(voters, fmt.Sprintf("%d@%s", c.NodeID(other), of.advertisedController))
	}
	return []string{
		"process.roles=broker,controller",
		fmt.Sprintf("node.id=%d", c.NodeID(i)),
		"controller.quorum.voters=" + strings.Join(voters, ","),
		"controller.listener.names=CONTROLLER",
		listeners + ",CONTROLLER://" + n.controller,
		advertised,
	}
}

func (n node) propertiesFile() string { return filepath.Join(n.dir, "server.properties") }

// format writes a node's properties and formats its storage.
func (c *Cluster) format(ctx context.Context, i int) error {
	n := c.nodes[i]
	if err := os.MkdirAll(n.dir, 0o755); err != nil {
		return fmt.Errorf("create directory of node %d: %w", i+1, err)
	}
	if err := c.writeStores(n); err != nil {
		return fmt.Errorf("write certificates of node %d: %w", i+1, err)
	}
	if err := os.WriteFile(n.propertiesFile(), c.properties(i), 0o644); err != nil {
		return fmt.Errorf("write properties of node %d: %w", i+1, err)
	}
	if err := c.configureLog4j(n); err != nil {
		return fmt.Errorf("configure the log of node %d: %w", i+1, err)
	}
	if c.zooKeeper != nil {
		return nil
	}

	cmd := exec.CommandContext(ctx, "java", "-XX:TieredStopAtLevel=1", "-cp", filepath.Join(c.cfg.Lib, "*"),
		"kafka.tools.StorageTool", "format", "-t", clusterID, "-c", n.propertiesFile())
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("format directory of node %d: %w\n%s", i+1, err, out)
	}
	return nil
}

// arguments returns the JVM arguments of Kafka's start script, restricted to IPv4, which the links
// need to identify the node that opened a connection.
func (c *Cluster) arguments(i int) []string {
	// CompilerTime cannot count a compiler thread that has ended.
	args := []string{"-XX:-UseDynamicNumberOfCompilerThreads"}
	if c.cfg.Brief {
		args = append(args, "-XX:TieredStopAtLevel=1")
	}
	if c.cfg.Release != Current {
		args = append(args, "-Dlog4j.configuration=file:"+c.nodes[i].log4jFile())
	}
	return append(args, "-Xmx"+c.cfg.Heap, "-Xms"+c.cfg.Heap, "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20",
		"-XX:InitiatingHeapOccupancyPercent=35", "-XX:+ExplicitGCInvokesConcurrent", "-Djava.awt.headless=true",
		"-Djava.net.preferIPv4Stack=true", "-cp", filepath.Join(c.cfg.Lib, "*"), "kafka.Kafka", c.nodes[i].propertiesFile())
}

// Start starts a stopped node. It does not wait until the node is ready.
func (c *Cluster) Start(i int) error {
	p, err := StartProcess(filepath.Join(c.nodes[i].dir, "output"), "java", c.arguments(i)...)
	if err != nil {
		return fmt.Errorf("node %d: %w", i+1, err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.processes[i] = p
	return nil
}

// Node returns a node's latest process.
func (c *Cluster) Node(i int) *Process {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.processes[i]
}

// AwaitReady waits until every node lists all nodes as brokers, and returns the longest time from a
// node's start until then. It fails if a node has exited.
func (c *Cluster) AwaitReady(ctx context.Context) (time.Duration, error) {
	var longest time.Duration
	for i := range c.nodes {
		p := c.Node(i)
		for !c.seesAllBrokers(i) {
			select {
			case <-p.done:
				return 0, fmt.Errorf("node %d exited:\n%s", i+1, p.Output())
			case <-ctx.Done():
				return 0, fmt.Errorf("wait for node %d: %w\n%s", i+1, context.Cause(ctx), p.Output())
			case <-time.After(pollInterval):
			}
		}
		longest = max(longest, time.Since(p.started))
	}
	return longest, nil
}

// seesAllBrokers reports whether a node's metadata lists as many brokers as there are nodes. It
// asks on the listener for other brokers, because the one for clients may require a login.
func (c *Cluster) seesAllBrokers(i int) bool {
	conn, err := c.dial(c.nodes[i].replication)
	if err != nil {
		return false
	}
	defer conn.Close()
	resp, err := rawclient.Roundtrip[*kmsg.MetadataResponse](conn, &kmsg.MetadataRequest{Version: metadataVersion, Topics: []kmsg.MetadataRequestTopic{}})
	return err == nil && len(resp.Brokers) == c.cfg.Nodes
}

// Close kills all running nodes and closes the links.
func (c *Cluster) Close() error {
	var errs []error
	for i := range c.nodes {
		if p := c.Node(i); p != nil {
			errs = append(errs, p.Kill())
		}
	}
	if c.zooKeeper != nil {
		errs = append(errs, c.zooKeeper.process.Kill())
	}
	if c.Links != nil {
		errs = append(errs, c.Links.Close())
	}
	return errors.Join(errs...)
}
