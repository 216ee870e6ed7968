//go:build integration

package e2e

import (
	"context"
	"crypto/x509/pkix"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
)

// plantedPassword begins every password of these tests, and must appear in no output.
const plantedPassword = "hunter2"

// workstation is a user's directory and profiles, with a broker that requires TLS and a login and
// enforces ACLs. The current profile is that of the first admin.
type workstation struct {
	t      *testing.T
	dir    string
	broker *brokerproc.Broker
	env    []string // further variables, as NAME=VALUE
}

func newWorkstation(t *testing.T) *workstation {
	t.Helper()
	w, ca := &workstation{t: t, dir: t.TempDir()}, testcert.NewCA()
	ca.Write(w.dir, "ca")
	ca.Client(pkix.Name{CommonName: "admin"}).Write(w.dir, "admin")
	cert, key := ca.Server("127.0.0.1").Write(w.dir, "server")
	w.save("app.pw", plantedPassword+` "é\ #=;`+"\r\n")
	w.broker = ownBroker(t, brokerproc.Config{Data: w.dir + "/data", Set: quickGroups, Env: []string{
		"ONCEMQ_TLS_CERT=" + cert, "ONCEMQ_TLS_KEY=" + key, "ONCEMQ_SASL=SCRAM-SHA-512,PLAIN",
		"ONCEMQ_BOOTSTRAP_USER=admin", "ONCEMQ_BOOTSTRAP_PASSWORD_FILE=" + w.save("admin.pw", plantedPassword+"\n"),
	}})
	w.expect(0, "oncemq profile create admin -b $BROKER --tls-ca ca.crt --user admin --password-file admin.pw --check --use")
	return w
}

func (w *workstation) save(name, content string) string {
	return testcert.WriteFile(w.dir, name, []byte(content))
}

// command returns a shell line, in which $BROKER is the broker's address.
func (w *workstation) command(line string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(w.t.Context(), 2*waitTimeout)
	w.t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, "sh", "-c", line)
	cmd.Dir = w.dir
	cmd.Env = w.environment()
	return cmd
}

func (w *workstation) environment() []string {
	env := append(os.Environ(), "PATH="+filepath.Dir(oncemq(w.t))+":"+os.Getenv("PATH"), "XDG_CONFIG_HOME="+w.dir)
	if w.broker != nil {
		env = append(env, "BROKER="+w.broker.Addr())
	}
	return append(env, w.env...)
}

// expect runs a shell line, checks its exit code and that its output has each of texts, and returns
// the output.
func (w *workstation) expect(code int, line string, texts ...string) string {
	w.t.Helper()
	cmd := w.command(line)
	out, _ := cmd.CombinedOutput()
	ok := cmd.ProcessState.ExitCode() == code && !strings.Contains(string(out), plantedPassword)
	for _, text := range texts {
		ok = ok && strings.Contains(string(out), text)
	}
	if !ok {
		w.t.Errorf("%s: code %d and\n%swant %d, %q and no password", line, cmd.ProcessState.ExitCode(), out, code, texts)
	}
	return string(out)
}

// followAdvice runs a line as the user app, and the `oncemq acl allow` of each denial as the admin,
// until the line succeeds. It must be denied at first.
func (w *workstation) followAdvice(line string) {
	w.t.Helper()
	for denials := 0; ; denials++ {
		out, err := w.command("export ONCEMQ_PROFILE=app; " + line).CombinedOutput()
		if err == nil && denials > 0 {
			return
		}
		_, grant, found := strings.Cut(string(out), "`oncemq acl allow ")
		if !found || denials == 2 {
			w.t.Errorf("%s: after %d grants: %v\n%s", line, denials, err, out)
			return
		}
		grant, _, _ = strings.Cut(grant, "`")
		w.expect(0, "oncemq acl allow "+grant)
	}
}

func TestUserAndACLCommands(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t)
	if out := w.expect(0, "oncemq user create app --password-file app.pw --save-profile app", "created user app"); strings.Contains(out, "certificate") {
		t.Errorf("output %q, want no warning for a caller without a certificate", out)
	}
	w.expect(exitFailure, "oncemq user create app < admin.pw", "already exists")
	w.expect(0, "oncemq user create User:app --if-not-exists < admin.pw", "already exists")
	w.expect(exitFailure, "oncemq user create other --generate --save-profile app", "profile app already exists")
	w.expect(exitUsage, "oncemq user create other --password-file "+plantedPassword, "cannot open")
	w.expect(exitUsage, "echo ' a' | oncemq user create other", "white space")
	w.expect(0, "oncemq user list | grep -c SCRAM-SHA-256,SCRAM-SHA-512 | grep -x 2")
	w.expect(0, "oncemq profile create mutual -b $BROKER --tls-ca ca.crt --tls-cert admin.crt --tls-key admin.key --user admin < admin.pw")
	w.expect(0, "oncemq user create till --generate --save-profile till --profile mutual", "does not get your client certificate", "ssl.key.location")
	w.expect(0, `grep -q ca.crt oncemq/profiles/till.properties && ! grep 'admin\.' oncemq/profiles/till.properties`)

	w.expect(exitFailure, "oncemq backup saved --profile app --timeout 1h", "super user")
	w.expect(0, "oncemq topic create pay && oncemq topic create payroll")
	w.followAdvice("echo a | oncemq produce pay")
	w.followAdvice("oncemq consume pay -e --group g")
	w.expect(0, "oncemq acl allow app --produce --topic-prefix pay && oncemq acl deny app --produce --topic payroll")
	w.expect(0, "oncemq acl allow app --operation write --topic-prefix pay --topic fees",
		"ACL already exists: allow User:app WRITE on topics with prefix pay", "created ACL: allow User:app WRITE on topic fees")
	w.expect(exitFailure, "echo a | oncemq produce payroll --profile app", "not authorized", "--produce --topic payroll")
	w.expect(0, "oncemq acl list app --topic payroll | grep -c -e PREFIXED -e DENY | grep -x 5")
	w.expect(exitFailure, "oncemq acl delete app --permission deny", "to delete: deny User:app WRITE on topic payroll", "--yes")
	w.expect(0, "oncemq acl delete app --permission deny --yes && echo a | oncemq produce payroll --profile app")
	w.expect(exitFailure, "oncemq acl delete --topic payroll --yes", "no ACL matches")
	w.expect(exitFailure, "oncemq acl deny 'User:*' --operation all --cluster", "your own right")
	w.expect(exitFailure, "oncemq acl mode off", "--yes")
	w.expect(0, "oncemq acl mode audit --yes && oncemq acl list && oncemq acl mode enforce", "from enforce to audit", "no request is denied")

	w.expect(exitFailure, "oncemq profile create plaintext -b $BROKER --check", "requires TLS", "--tls-ca", "was not saved")
	w.expect(0, "oncemq user password app < admin.pw")
	w.expect(exitFailure, "oncemq topic list --profile app", `login as "app" with SCRAM-SHA-512 failed`)
	w.expect(0, "oncemq profile create app --replace -b $BROKER --tls-ca ca.crt --user app --mechanism plain --check < admin.pw")
	w.expect(exitFailure, "oncemq user delete admin", "nobody can manage")
	// A consumer that follows a topic ends when its user is deleted.
	w.expect(0, `{ oncemq consume pay --profile app; echo "exit code $?"; } | { read record; oncemq user delete app missing; cat; }`,
		"deleted user app", "inherit the ACLs", "missing was not deleted", `login as "app" with PLAIN failed`, "exit code 1")
	if strings.Contains(w.broker.Output(), plantedPassword) {
		t.Errorf("the broker's log has a password:\n%s", w.broker.Output())
	}
}

func TestSecureConnectionsOfCommands(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t)
	w.save("java.properties", "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\nssl.truststore.type=PEM\nssl.truststore.location=ca.crt\n"+
		"sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \\\n  username=\"admin\" \\\n  password=\""+plantedPassword+"\";\n")
	w.expect(0, "oncemq topic create t -b SASL_SSL://$BROKER -F java.properties")
	w.expect(0, "cd / && oncemq __complete topic describe '' | grep -x t")
	w.expect(0, "oncemq verify --chaos --duration 1ms -p 1")
	w.expect(0, "oncemq bench e2e --rate 1000 --records 2 -p 1")
	w.expect(0, "oncemq backup saved")

	w.expect(exitFailure, "oncemq topic list -b localhost:${BROKER#*:} --profile admin", "localhost in its subjectAltName")
	w.expect(exitFailure, "oncemq profile create p -b $BROKER --tls-ca ca.crt --check", "requires a login with SCRAM-SHA-512 or PLAIN", "not saved")
	w.expect(exitUsage, "oncemq produce t -X sasl.password="+plantedPassword, "--command-config")
	w.expect(0, "oncemq topic list -F app.pw", "ignoring unknown or unused properties: line 1")

	// The current profile applies only to its own brokers, and every explicit choice overrides it.
	plain := sharedBroker(t).Addr()
	w.expect(0, "oncemq cluster status -b $BROKER && oncemq cluster status -b "+plain+" && ONCEMQ_BOOTSTRAP="+plain+" oncemq cluster status")
	w.expect(exitFailure, "ONCEMQ_PROFILE=admin oncemq topic list -b "+plain, "does not use TLS")
	w.expect(0, "ONCEMQ_PROFILE=missing oncemq topic list --profile admin && ONCEMQ_PROFILE=missing oncemq topic list -b $BROKER -F java.properties")
	w.expect(exitUsage, "oncemq topic list --profile admin -F java.properties", "conflicts")
	w.expect(exitUsage, "oncemq topic list --profile ../admin", "invalid profile name")
	w.expect(exitUsage, "oncemq topic list --profile amdin", "did you mean admin?")
	w.expect(0, "oncemq profile create copy -b $BROKER -F java.properties && cd / && oncemq topic list --profile copy && oncemq profile list", "SASL_SSL")
	w.expect(0, "ls -l oncemq/profiles | grep -c '^-rw-------' | grep -x 3")
	w.expect(exitFailure, "oncemq profile delete admin && oncemq topic list -b $BROKER", "deleted profile admin", "the port requires TLS")
}

// Without DESCRIBE_CONFIGS, the broker's response has no partition count.
func TestUserWhoMayOnlyCreateSeesNoWrongPartitionCount(t *testing.T) {
	t.Parallel()
	w := newWorkstation(t)
	w.expect(0, "oncemq user create app --generate --save-profile app")
	w.expect(0, "oncemq acl allow app --operation create --cluster")

	w.expect(0, "oncemq topic create a -p 4 --profile app", "with 4 partitions")
	w.expect(0, "oncemq topic create b -p 4 --profile app --json", `"partition_count":4`)
	w.expect(0, "oncemq topic create c --profile app", "with the broker's default number of partitions")
}
