package apachekafka

import (
	"fmt"
	"net"
	"os"
	"path/filepath"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// Release is a version of Apache Kafka.
type Release string

// The releases that this package can run.
const (
	Current Release = ""      // the one in pom.xml
	Kafka37 Release = "3.7.2" // the last that gives a remote read only the fetch's wait
	Kafka28 Release = "2.8.2" // the first with topic IDs; it runs with ZooKeeper
)

// log4jProperties make Log4j 1 print errors, as Log4j 2 does without a configuration.
const log4jProperties = `log4j.rootLogger=ERROR, out
log4j.appender.out=org.apache.log4j.ConsoleAppender
log4j.appender.out.layout=org.apache.log4j.SimpleLayout
`

func (n node) log4jFile() string { return filepath.Join(n.dir, "log4j.properties") }

// configureLog4j does nothing for the current release, which has Log4j 2.
func (c *Cluster) configureLog4j(n node) error {
	if c.cfg.Release == Current {
		return nil
	}
	return os.WriteFile(n.log4jFile(), []byte(log4jProperties), 0o644)
}

// zooKeeper is a single server on a loopback address.
type zooKeeper struct {
	addr    string
	process *Process
}

// startZooKeeper does nothing for a release that runs with KRaft. The nodes wait for the server.
func (c *Cluster) startZooKeeper() error {
	if c.cfg.Release != Kafka28 {
		return nil
	}

	addr, err := brokerproc.FreeAddr()
	if err != nil {
		return err
	}
	host, port, _ := net.SplitHostPort(addr)

	dir := filepath.Join(c.cfg.Dir, "zookeeper")
	file := filepath.Join(dir, "zookeeper.properties")
	properties := fmt.Appendf(nil, "dataDir=%s\nclientPortAddress=%s\nclientPort=%s\nadmin.enableServer=false\n", dir, host, port)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("create directory of ZooKeeper: %w", err)
	}
	if err := os.WriteFile(file, properties, 0o644); err != nil {
		return fmt.Errorf("write properties of ZooKeeper: %w", err)
	}

	process, err := StartProcess(filepath.Join(dir, "output"), "java", "-Xmx128m", "-XX:TieredStopAtLevel=1",
		"-cp", filepath.Join(c.cfg.Lib, "*"), "org.apache.zookeeper.server.ZooKeeperServerMain", file)
	if err != nil {
		return fmt.Errorf("ZooKeeper: %w", err)
	}
	c.zooKeeper = &zooKeeper{addr: addr, process: process}
	return nil
}

// clientProperties have long timeouts, so that a loaded machine ends no session.
func (z *zooKeeper) clientProperties() []string {
	return []string{"zookeeper.connect=" + z.addr, "zookeeper.connection.timeout.ms=120000", "zookeeper.session.timeout.ms=60000"}
}
