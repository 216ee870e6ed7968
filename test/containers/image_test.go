//go:build containers && linux

package containers_test

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// The advertised port exists only on the host.
func TestCommandsWorkOnBothSidesOfARemappedPort(t *testing.T) {
	c := start(t, "-p", "127.0.0.1:25092:9092", "-e", "ONCEMQ_ADVERTISE=localhost:25092", "-e", "ONCEMQ_ALLOW_ANONYMOUS=true", image)
	c.awaitReady(t)
	for _, command := range []string{
		"topic create payments", "produce payments", "consume payments -e", "topic describe payments", "group list",
		"bench --duration 1s --rate 10", "verify --duration 1s",
	} {
		if _, err := c.exec("invoice 1\n", strings.Fields(command)...); err != nil {
			t.Fatal(err)
		}
	}
	docker(t, "restart", string(c))
	c.awaitReady(t)
	if got := run(t, "", hostBinary, "consume", "payments", "-e", "-b", "localhost:25092"); got != "invoice 1" {
		t.Errorf("consumed %q, want the record", got)
	}
}

// The certificate is the manual's. The health check has to find the file in the broker's flags.
func TestSecuredFileOpensNoOtherPort(t *testing.T) {
	dir := t.TempDir()
	run(t, `
http = "0.0.0.0:8443"
http-tls-cert = "/config/tls.crt"
http-tls-key = "/config/tls.key"
http-auth = true
bootstrap-user = "admin"
bootstrap-password-file = "/config/admin.pw"
[listener.secure]
listen = ":9094"
advertise = "localhost:25094"
tls-cert = "/config/tls.crt"
tls-key = "/config/tls.key"
sasl = ["SCRAM-SHA-512"]
`, "sh", "-ec", "cd "+dir+"; cat >oncemq.toml; echo correct-horse >admin.pw\n"+manualCommands(t, "security.md", "-CAkey")+`
printf '%s\n' security.protocol=SASL_SSL ssl.ca.location=/config/ca.crt sasl.mechanism=SCRAM-SHA-512 \
	sasl.username=admin sasl.password=correct-horse >client.properties
chown -R 65532 .`)
	c := start(t, "--init", "-v", dir+":/config:ro", "-p", "127.0.0.1:8443:8443", image, "serve", "--config", "/config/oncemq.toml")
	c.awaitReady(t)
	for _, port := range []string{"9092", "9644"} {
		if conn, err := net.Dial("tcp", c.inspect(t, ".NetworkSettings.IPAddress")+":"+port); err == nil {
			conn.Close()
			t.Errorf("port %s is open", port)
		}
	}
	run(t, "", "curl", "--fail", "--cacert", dir+"/ca.crt", "https://localhost:8443/readyz")
	for _, command := range []string{"topic create", "produce"} {
		if _, err := c.exec("invoice 1\n", strings.Fields(command+" payments -b localhost:9094 -F /config/client.properties")...); err != nil {
			t.Error(err)
		}
	}
}

func TestUnreadFetchDoesNotGetTheBrokerKilled(t *testing.T) {
	c := start(t, "-e", "ONCEMQ_ALLOW_ANONYMOUS=true", image)
	c.awaitReady(t)
	for _, command := range []string{"topic create payments -p 1", "produce payments"} {
		if _, err := c.exec(strings.Repeat(strings.Repeat("x", 100_000)+"\n", 200), strings.Fields(command)...); err != nil {
			t.Fatal(err)
		}
	}
	conn, err := net.Dial("tcp", c.inspect(t, ".NetworkSettings.IPAddress")+":9092")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fetch := &kmsg.FetchRequest{Version: 4, ReplicaID: -1, MaxBytes: 50 << 20, Topics: []kmsg.FetchRequestTopic{
		{Topic: "payments", Partitions: []kmsg.FetchRequestTopicPartition{{PartitionMaxBytes: 50 << 20}}},
	}}
	if _, err = conn.Write(new(kmsg.RequestFormatter).AppendRequest(nil, fetch, 1)); err == nil {
		_, err = conn.Read(make([]byte, 1))
	}
	if err != nil {
		t.Fatal(err)
	}
	docker(t, "stop", string(c))
	if code := c.inspect(t, ".State.ExitCode"); code != "0" {
		t.Errorf("exit code = %s, want 0", code)
	}
	if err := contains(c.log(t), "unread responses at shutdown"); err != nil {
		t.Error(err)
	}
}

// The entries of /etc/hosts stand for cached DNS records that never expire.
func TestRecreatedNodeRejoinsDespiteOutdatedName(t *testing.T) {
	needImage(t)
	docker(t, "network", "create", "--subnet", "172.31.0.0/24", "pods")
	t.Cleanup(func() { docker(t, "network", "rm", "pods") })
	node := func(id, ip int) container {
		return start(t, strings.Fields(fmt.Sprintf(`--network pods --ip 172.31.0.%d -v pod%d:/data
			--add-host n1:172.31.0.11 --add-host n2:172.31.0.12 --add-host n3:172.31.0.13 %s serve --allow-anonymous
			--advertise localhost:2509%[2]d --peer-listen :9192 --peer-advertise n%[2]d:9192
			--founders n1:9192,n2:9192,n3:9192`, ip, id, image))...)
	}
	first, _, last := node(1, 11), node(2, 12), node(3, 13)
	last.awaitReady(t)
	docker(t, "stop", string(last))
	node(3, 23).awaitReady(t)
	for _, want := range []string{"resolved=172.31.0.13:9192", "source=172.31.0.23:9192"} {
		await(t, "log of a peer", func() error { return contains(first.log(t), want) })
	}

	// The nodes also advertise remapped ports, at which no container reaches the others.
	_, err := first.exec("", "topic", "create", "payments")
	if err := contains(fmt.Sprint(err), "run this command on the host"); err != nil {
		t.Error(err)
	}
}
