// Package apachekafka runs Apache Kafka 4.4.0 beside OnceMQ, so that a campaign can do to it what it does to OnceMQ: a
// figure means something only beside another one of the same run.
//
// Its nodes are brokers and controllers at once (KRaft), as many as are wanted, on loopback addresses. Each has three
// listeners: one for clients, one for the other brokers and one for controllers. With links a proxy stands in front of the
// last two, so that all that the nodes say to each other can be cut and slowed.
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
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/verify/rawclient"
)

//go:embed pom.xml
var pom []byte

const (
	// clusterID is what the nodes of a cluster are formatted with: any 16 bytes will do.
	clusterID = "b25jZW1xLWNvbXBhcmUhIQ"
	// askEvery is how often a node is asked whether it is ready, askWithin bounds the wait for its answer.
	pollInterval, pollTimeout = 100 * time.Millisecond, 2 * time.Second
)

// Collect has Maven put the jars of Apache Kafka into a directory below dir, whose path it returns.
func Download(ctx context.Context, dir string) (lib string, err error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", fmt.Errorf("make directory for jars: %w", err)
	}
	file := filepath.Join(dir, "pom.xml")
	if err := os.WriteFile(file, pom, 0o644); err != nil {
		return "", fmt.Errorf("write what Maven is to collect: %w", err)
	}
	lib = filepath.Join(dir, "lib")
	return lib, DownloadJars(ctx, file, lib)
}

// CollectJars has Maven put what a pom.xml depends on into lib. It needs mvn, and demands that there is a java as well, which
// the jars will need.
func DownloadJars(ctx context.Context, pom, lib string) error {
	for _, name := range []string{"java", "mvn"} {
		if _, err := exec.LookPath(name); err != nil {
			return fmt.Errorf("java (17 or later) and mvn are needed for Apache Kafka: %w", err)
		}
	}
	cmd := exec.CommandContext(ctx, "mvn", "-q", "-B", "-f", pom, "dependency:copy-dependencies", "-DoutputDirectory="+lib)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("collect the jars of Apache Kafka: %w\n%s", err, out)
	}
	return nil
}

// Config says what to run.
type Config struct {
	Lib   string   // the directory of the jars
	Dir   string   // for the nodes' data and logs
	Nodes int      // from 1 upwards
	Links bool     // put proxies between the nodes; Linux only
	Set   []string // broker settings, NAME=VALUE
	Heap  string   // of each node, as java takes it; "": 512m
}

// node is where one node is reached.
type node struct {
	dir                            string
	kafka, replication, controller string // HOST:PORT
	// told is what the others are told of the last two: those of the proxies, if there are any.
	advertisedReplication, advertisedController string
}

// Cluster is a number of nodes, counted from 0. A node that is started again has the directory and the addresses that it had
// before. All methods may be called from any goroutine.
type Cluster struct {
	// Links is nil when none were asked for.
	Links *Links
	cfg   Config
	nodes []node

	mu        sync.Mutex
	processes []*Process // the last run of each
}

// Start formats the nodes' directories, and starts them. It does not wait until they serve.
func Start(ctx context.Context, cfg Config) (*Cluster, error) {
	if cfg.Heap == "" {
		cfg.Heap = "512m"
	}
	c := &Cluster{cfg: cfg, processes: make([]*Process, cfg.Nodes)}
	if err := c.assignAddrs(); err != nil {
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

// place finds addresses for all nodes, and listens in front of them when links are wanted.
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

// pids are the process ids of the nodes, -1 for one that was not started yet.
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

// Nodes is how many there are.
func (c *Cluster) Nodes() int { return c.cfg.Nodes }

// Addr is the HOST:PORT of a node for Kafka clients.
func (c *Cluster) Addr(i int) string { return c.nodes[i].kafka }

// Addrs are those of all nodes.
func (c *Cluster) Addrs() []string {
	var addrs []string
	for _, n := range c.nodes {
		addrs = append(addrs, n.kafka)
	}
	return addrs
}

// Data is the directory of a node.
func (c *Cluster) Data(i int) string { return c.nodes[i].dir }

// NodeID is the broker id of a node.
func (c *Cluster) NodeID(i int) int32 { return int32(i + 1) }

// properties are the settings of a node, one a line.
func (c *Cluster) properties(i int) []byte {
	n := c.nodes[i]
	var voters []string
	for other, of := range c.nodes {
		voters = append(voters, fmt.Sprintf("%d@%s", c.NodeID(other), of.advertisedController))
	}
	replication := min(3, c.cfg.Nodes)
	lines := append([]string{
		"process.roles=broker,controller",
		fmt.Sprintf("node.id=%d", c.NodeID(i)),
		"controller.quorum.voters=" + strings.Join(voters, ","),
		fmt.Sprintf("listeners=PLAINTEXT://%s,REPLICATION://%s,CONTROLLER://%s", n.kafka, n.replication, n.controller),
		fmt.Sprintf("advertised.listeners=PLAINTEXT://%s,REPLICATION://%s,CONTROLLER://%s", n.kafka, n.advertisedReplication, n.advertisedController),
		"inter.broker.listener.name=REPLICATION",
		"controller.listener.names=CONTROLLER",
		"listener.security.protocol.map=PLAINTEXT:PLAINTEXT,REPLICATION:PLAINTEXT,CONTROLLER:PLAINTEXT",
		"log.dirs=" + filepath.Join(n.dir, "data"),
		fmt.Sprintf("offsets.topic.replication.factor=%d", replication),
		fmt.Sprintf("default.replication.factor=%d", replication),
	}, c.cfg.Set...)
	return []byte(strings.Join(lines, "\n") + "\n")
}

func (n node) propertiesFile() string { return filepath.Join(n.dir, "server.properties") }

// format writes the properties of a node, and has its directory formatted.
func (c *Cluster) format(ctx context.Context, i int) error {
	n := c.nodes[i]
	if err := os.MkdirAll(n.dir, 0o755); err != nil {
		return fmt.Errorf("make directory of node %d: %w", i+1, err)
	}
	if err := os.WriteFile(n.propertiesFile(), c.properties(i), 0o644); err != nil {
		return fmt.Errorf("write properties of node %d: %w", i+1, err)
	}
	cmd := exec.CommandContext(ctx, "java", "-cp", filepath.Join(c.cfg.Lib, "*"),
		"kafka.tools.StorageTool", "format", "-t", clusterID, "-c", n.propertiesFile())
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("format directory of node %d: %w\n%s", i+1, err, out)
	}
	return nil
}

// arguments are those of java: what Kafka's own start script gives, and IPv4 alone, by which the links tell who has opened a
// connection.
func (c *Cluster) arguments(i int) []string {
	return []string{"-Xmx" + c.cfg.Heap, "-Xms" + c.cfg.Heap, "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20",
		"-XX:InitiatingHeapOccupancyPercent=35", "-XX:+ExplicitGCInvokesConcurrent", "-Djava.awt.headless=true",
		"-Djava.net.preferIPv4Stack=true", "-cp", filepath.Join(c.cfg.Lib, "*"), "kafka.Kafka", c.nodes[i].propertiesFile()}
}

// Start starts a node that has ended, and does not wait until it serves.
func (c *Cluster) Start(i int) error {
	p, err := startProcess(filepath.Join(c.nodes[i].dir, "output"), "java", c.arguments(i)...)
	if err != nil {
		return fmt.Errorf("node %d: %w", i+1, err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.processes[i] = p
	return nil
}

// Node returns the last run of a node.
func (c *Cluster) Node(i int) *Process {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.processes[i]
}

// AwaitReady waits until each node answers and knows all others as brokers that serve, and returns how long after its start
// the last one was so far. One that has ended is an error.
func (c *Cluster) AwaitReady(ctx context.Context) (time.Duration, error) {
	var longest time.Duration
	for i := range c.nodes {
		p := c.Node(i)
		for !c.seesAllBrokers(i) {
			select {
			case <-p.done:
				return 0, fmt.Errorf("node %d has ended:\n%s", i+1, p.Output())
			case <-ctx.Done():
				return 0, fmt.Errorf("wait for node %d: %w\n%s", i+1, context.Cause(ctx), p.Output())
			case <-time.After(pollInterval):
			}
		}
		longest = max(longest, time.Since(p.started))
	}
	return longest, nil
}

// knowsAll reports whether a node knows as many brokers as there are nodes.
func (c *Cluster) seesAllBrokers(i int) bool {
	conn, err := rawclient.Dial(c.Addr(i), rawclient.Options{Timeout: pollTimeout})
	if err != nil {
		return false
	}
	defer conn.Close()
	resp, err := conn.Metadata()
	return err == nil && len(resp.Brokers) == c.cfg.Nodes
}

// Close kills all nodes that run, and ends the links.
func (c *Cluster) Close() error {
	var errs []error
	for i := range c.nodes {
		if p := c.Node(i); p != nil {
			errs = append(errs, p.Kill())
		}
	}
	if c.Links != nil {
		errs = append(errs, c.Links.Close())
	}
	return errors.Join(errs...)
}
