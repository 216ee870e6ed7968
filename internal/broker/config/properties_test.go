package config

import (
	"strings"
	"testing"
)

// The assignments in the files that Kafka ships and that container images generate, with a space
// for each line end.
const (
	commonProperties = "num.network.threads=3 num.io.threads=8 socket.send.buffer.bytes=102400 socket.receive.buffer.bytes=102400 " +
		"socket.request.max.bytes=104857600 num.partitions=1 offsets.topic.replication.factor=1 " +
		"transaction.state.log.replication.factor=1 transaction.state.log.min.isr=1 log.retention.hours=168 " +
		"log.retention.check.interval.ms=300000 "
	commonValues = "log.retention.check.interval.ms=300000 log.retention.hours=168 num.partitions=1 " +
		"offsets.topic.replication.factor=1 socket.request.max.bytes=104857600 " +
		"transaction.state.log.min.isr=1 transaction.state.log.replication.factor=1"
	kraftProperties = "process.roles=broker,controller node.id=1 listeners=PLAINTEXT://:9092,CONTROLLER://:9093 " +
		"inter.broker.listener.name=PLAINTEXT controller.listener.names=CONTROLLER log.dirs=/tmp/kraft-combined-logs " +
		"listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL "
	kafka4 = commonProperties + kraftProperties + "controller.quorum.bootstrap.servers=localhost:9093 num.recovery.threads.per.data.dir=2 " +
		"advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093 " +
		"share.coordinator.state.topic.replication.factor=1 share.coordinator.state.topic.min.isr=1 "
	kafka3KRaft = commonProperties + kraftProperties + "controller.quorum.voters=1@localhost:9093 num.recovery.threads.per.data.dir=1 " +
		"advertised.listeners=PLAINTEXT://localhost:9092 "
	kafka3ZooKeeper = commonProperties + "broker.id=0 log.dirs=/tmp/kafka-logs num.recovery.threads.per.data.dir=1 " +
		"zookeeper.connect=localhost:2181 zookeeper.connection.timeout.ms=18000 group.initial.rebalance.delay.ms=0 "
	twoListeners = "listeners=PLAINTEXT://:29092,CONTROLLER://:29093,PLAINTEXT_HOST://:9092 controller.listener.names=CONTROLLER " +
		"advertised.listeners=PLAINTEXT://broker:29092,PLAINTEXT_HOST://localhost:9092 jmx.port=9101 " +
		"listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT "
	threeVoters   = "process.roles=broker,controller node.id=2 controller.quorum.voters=1@a:9093,2@b:9093,3@c:9093 "
	threeFounders = "--founders a:1,b:1,c:1 "
)

func loadProperties(t *testing.T, assignments, command string) (values string, warnings []string, err error) {
	t.Helper()
	return loadFile(t, "s.properties", "# comment\n"+strings.ReplaceAll(assignments, " ", "\n"), command, "")
}

func TestKafkaPropertiesAreMapped(t *testing.T) {
	const kraftValues = "advertise=localhost:9092 data=/tmp/kraft-combined-logs listen=:9092 " + commonValues
	for _, c := range []struct{ name, file, command, want, warning string }{
		{"Kafka 4", kafka4, "", kraftValues, "num.io.threads"},
		{"Kafka 3 with KRaft", kafka3KRaft, "", kraftValues, "controller.quorum.voters"},
		{"Kafka 3 with ZooKeeper", kafka3ZooKeeper, "", "data=/tmp/kafka-logs group.initial.rebalance.delay.ms=0 " + commonValues, "not node 0"},
		{"Bitnami", kafka3KRaft + "node.id=0 sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256", "", kraftValues, "sasl.enabled.mechanisms"},
		{"two listeners", twoListeners, "--advertise broker:29092", "advertise=broker:29092 listen=:29092,:9092", "jmx.port"},
		{"address picked in the file", twoListeners + "advertise=h:1", "", "advertise=h:1 listen=:29092,:9092", "jmx.port"},
		{"only advertised", "advertised.listeners=plaintext://k:9092 broker.id=-1", "", "advertise=k:9092 listen=:9092", ""},
		{"IPv6", "listeners=PLAINTEXT://[::1]:1, broker.rack=r1", "", "listen=[::1]:1 rack=r1", ""},
		{"last one wins", "num.partitions=2 log.dir=/a log.dirs=/b num.partitions=3", "", "data=/b num.partitions=3", ""},
		{"supported with an ignored prefix", "replica.lag.time.max.ms=5 replica.fetch.max.bytes=9", "", "replica.lag.time.max.ms=5", "replica.fetch.max.bytes"},
		{"empty data directory", "log.dirs=", "", "", "log.dirs"},
		{"empty data directory with a flag", "log.dirs=", "--data d", "data=d", ""},
		{"already true", "delete.topic.enable=true", "", "", "delete.topic.enable"},
		{"ACLs", "super.users=User:a;User:CN=b,O=c authorizer.class.name= allow.everyone.if.no.acl.found=false", "",
			"allow.everyone.if.no.acl.found=false authorizer.class.name= super.users=User:a;User:CN=b,O=c", ""},
		{"overridden by flags", "log.dirs=/a,/b default.replication.factor=3", "--data d --set default.replication.factor=1", "data=d default.replication.factor=1", ""},
		{"cluster", threeVoters, threeFounders + "--peer-listen b:1", "founders=[a:1 b:1 c:1] peer-listen=b:1", "process.roles"},
		{"node.id of a joining node", threeVoters, "--join a:1 --peer-listen d:1", "join=[a:1] node-id=2 peer-listen=d:1", "process.roles"},
		{"founder with --join", threeVoters, threeFounders + "--join a:1 --peer-listen :1", "founders=[a:1 b:1 c:1] join=[a:1] peer-advertise=b:1 peer-listen=:1", "process.roles"},
		{"node.id selects the founder", threeVoters + "founders=a:1,b:1,c:1 peer-listen=:1", "", "founders=[a:1 b:1 c:1] peer-advertise=b:1 peer-listen=:1", "process.roles"},
	} {
		got, warnings, err := loadProperties(t, c.file, c.command)
		if err != nil || got != c.want {
			t.Errorf("%s: values = %s, %v, want %s", c.name, got, err, c.want)
		}
		if len(warnings) != min(len(c.warning), 1) || !strings.Contains(strings.Join(warnings, ""), c.warning) {
			t.Errorf("%s: warnings = %q, want one with %q, or none if that is empty", c.name, warnings, c.warning)
		}
	}
}

func TestUnsafeKafkaPropertiesAreErrors(t *testing.T) {
	for _, c := range []struct{ file, command, want string }{
		{"listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT", "", "listeners is not set"},
		{"listeners=EXTERNAL://:1", "", `listener "EXTERNAL" is not in listener.security.protocol.map`},
		{"listeners=localhost:9092", "", "is not NAME://HOST:PORT"},
		{"listeners=CONTROLLER://:9093", "", "no listener for clients"},
		{"listeners=PLAINTEXT://:1 listen=:2", "", "listeners and listen set the same value"},
		{"log.dirs=/a,/b", "", "log.dirs: 2 directories"},

		{threeVoters, "", "controller.quorum.voters: lists 3 nodes, but this node would form a cluster of its own; set --founders"},
		{threeVoters, "--founders a:1", "lists 3 nodes"},
		{"controller.quorum.bootstrap.servers=a:1,b:1", "", "lists 2 nodes"},
		{"zookeeper.connect=a:2181,b:2181,c:2181/kafka", "", "lists 3 nodes"},
		{"zookeeper.connect=a:2181 offsets.topic.replication.factor=3", "", "needs 3 nodes"},
		{kafka4 + "process.roles=broker", "", "process.roles: this broker belongs to a cluster of several nodes"},
		{"process.roles=controller", threeFounders, "no separate controller nodes"},
		{threeVoters, threeFounders + "--peer-listen c:1", "node.id: is 2, but a node's ID is its position in --founders, which is 3"},
		{"broker.id=0", threeFounders, "broker.id: must be this node's position in --founders, from 1 to 3"},
		{`log.dirs="/d"`, "", "log.dirs: remove the quotes"},
		{"node.id=one", "", "must be an integer"},

		{"delete.topic.enable=false", "", "delete.topic.enable: this value cannot be applied"},
		{"replica.selector.class=com.example.Selector", "", "must be one of org.apache.kafka.common.replica.RackAwareReplicaSelector"},
		{"delete.topic.enable=false", "", "topic deletion is always enabled"},
		{"remote.log.storage.system.enable=true", "", "remote storage is not supported"},
		{"authorizer.class.name=com.example.Authorizer", "", "must be one of org.apache.kafka.metadata.authorizer.StandardAuthorizer"},
		{"allow.everyone.if.no.acl.found=true", "", "Allow User:* instead"},
		{"super.users=admin", "", "such as User:alice;User:bob"},
		{"super.users=User:a,User:b", "", "separated by semicolons"},
		{"security.inter.broker.protocol=SSL", "", "TLS is configured per listener"},
		{"ssl.keystore.password=secret", "", "ssl.keystore.password: this value cannot be applied"},
		{"listener.name.a.plain.sasl.jaas.config=secret", "", "users are not read from JAAS"},
		{"unclean.leader.election.enable=true", "", `must be "false"`},
		{"log.retention.hour=-1", "", "unknown setting log.retention.hour: did you mean log.retention.hours?"},
		{"num.partition=3", "", "did you mean num.partitions?"},
		{"group.share.delivery.count.limit=20", "", `invalid value "20"`},
		{"group.share.max.share.sessions=", "", "group.share.max.share.sessions"},
		{"errors.deadletterqueue.topic.name.prefix=a/b", "", "errors.deadletterqueue.topic.name.prefix"},
		{"num.partitions=0", "", `num.partitions: invalid value "0"`},
		{`log.dirs=C:\users`, "", "line 2: invalid escape"},
	} {
		_, _, err := loadProperties(t, c.file, c.command)
		if err == nil || !strings.HasPrefix(err.Error(), "s.properties: ") || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s %s: error = %v, want one containing %q and no secret", c.file, c.command, err, c.want)
		}
	}
}

func TestShareGroupPropertiesAreCheckedAgainstTheirLimits(t *testing.T) {
	const file = "group.share.record.lock.duration.ms=1000"
	for limit, valid := range map[string]bool{"1000": true, "2000": false} {
		flags := flagSet()
		if err := flags.Parse([]string{"--config", "s.properties", "--set", "group.share.min.record.lock.duration.ms=" + limit}); err != nil {
			t.Fatal(err)
		}

		c, err := Load(flags, nil, func(string) ([]byte, error) { return []byte(file), nil })
		if err == nil {
			_, err = c.Settings()
		}
		if (err == nil) != valid {
			t.Errorf("with the minimum %s: error = %v, want valid = %t", limit, err, valid)
		}
	}
}
