//go:build integration

package e2e

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/browser"
)

// consolePassword is that of every user of a question's cluster.
const consolePassword = "correct-horse-battery"

// question is something that a person finds out in the console.
type question struct {
	// set and args are the settings and the further flags of the nodes.
	set, args []string
	// prepare, unless nil, runs once before the steps.
	prepare func(c *console)
	// steps runs with the mouse on a desktop, and then with the keyboard alone at a phone's width.
	// Each run first calls logIn.
	steps func(c *console)
	// others, unless nil, runs once after the steps. It is for further users, such as one who lacks
	// the rights, because each login loads the page again, which takes longer than many steps.
	others func(c *console)
}

// ask answers a question on three nodes with logins and enforced ACLs. c.client, c.admin and
// c.oncemq act as the super user admin.
func ask(t *testing.T, q question) {
	t.Helper()
	dir, file := writeAdminFiles(t)
	c := newConsole(t, brokerproc.ClusterConfig{
		Set: append([]string{"group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=3"}, q.set...),
		Args: append([]string{
			"--http-auth", "--peer-tls=off", "--sasl=SCRAM-SHA-512", "--bootstrap-user=admin", "--bootstrap-password-file", file,
		}, q.args...),
	}, loginAs("admin"))
	c.dir = dir
	if q.prepare != nil {
		q.prepare(c)
		c.awaitMetadata()
	}
	for _, c.input = range []string{"mouse", "keyboard"} {
		if c.input == "keyboard" {
			c.UseKeyboard()
			c.Resize(phoneWidth, desktopHeight)
		}
		t.Logf("with the %s", c.input)
		q.steps(c)
	}
	if q.others != nil {
		q.others(c)
	}
	c.mustHaveNoErrors()
}

// writeAdminFiles returns a directory for console.dir, and its file with consolePassword.
func writeAdminFiles(t *testing.T) (dir, passwordFile string) {
	t.Helper()
	dir = t.TempDir()
	passwordFile = filepath.Join(dir, "password")
	noError(t, os.WriteFile(passwordFile, []byte(consolePassword), 0o600))
	noError(t, os.WriteFile(filepath.Join(dir, "admin.properties"), []byte("security.protocol=SASL_PLAINTEXT\n"+
		"sasl.mechanism=SCRAM-SHA-512\nsasl.username=admin\nsasl.password="+consolePassword), 0o600))
	return dir, passwordFile
}

// awaitMetadata waits until all nodes know the users, ACLs and topics that exist by now. A node
// applies changes in order, so it has them once it has a later ACL.
func (c *console) awaitMetadata() {
	c.t.Helper()
	marker := rand.Text()
	c.oncemq("acl", "allow", "User:marker", "--operation", "describe", "--topic", marker)
	req := kmsg.NewPtrDescribeACLsRequest()
	req.ResourceType, req.ResourceName, req.ResourcePatternType = kmsg.ACLResourceTypeTopic, &marker, kmsg.ACLResourcePatternTypeLiteral
	req.Operation, req.PermissionType = kmsg.ACLOperationAny, kmsg.ACLPermissionTypeAny
	for id := 1; id <= c.cluster.Nodes(); id++ {
		eventually(c.t, func() (bool, string) {
			resp, err := req.RequestWith(c.ctx, c.client.Broker(id))
			return err == nil && len(resp.Resources) == 1, fmt.Sprintf("node %d lacks the last ACL: %v", id, err)
		})
	}
}

// loginAs makes a Kafka client log in as a user of a question's cluster.
func loginAs(user string) kgo.Opt {
	return kgo.SASL(scram.Auth{User: user, Pass: consolePassword}.AsSha512Mechanism())
}

// oncemq runs a command as admin, and returns its output.
func (c *console) oncemq(args ...string) string {
	c.t.Helper()
	return mustRun(c.t, c.cluster.Node(0), "", append(args, "-F", filepath.Join(c.dir, "admin.properties"))...)
}

// addUser creates a user. Each grant has the flags of one "oncemq acl allow", separated by spaces.
func (c *console) addUser(name string, grants ...string) {
	c.t.Helper()
	c.oncemq("user", "create", name, "--password-file", filepath.Join(c.dir, "password"))
	for _, grant := range grants {
		c.oncemq(append([]string{"acl", "allow", "User:" + name}, strings.Fields(grant)...)...)
	}
}

// logIn loads the page at a route without a session, and logs in as a user.
func (c *console) logIn(user, route string) {
	c.t.Helper()
	c.openLogin(route)
	c.enterPassword(user, consolePassword)
	c.shows(".session b", "User:"+user)
}

// openLogin loads the page at a route, in a browser that has no session anywhere.
func (c *console) openLogin(route string) {
	c.t.Helper()
	c.Open("about:blank")
	c.ClearCookies()
	c.Open(c.url + "#/" + route)
}

// enterPassword fills and submits the login view's form.
func (c *console) enterPassword(user, password string) {
	c.t.Helper()
	c.Fill(".login [name=user]", user)
	c.Fill(".login [name=password]", password+string(browser.Enter))
}

// refresh saves the wait for the next poll, by showing the page a later time while it schedules its
// requests.
func (c *console) refresh() {
	c.t.Helper()
	c.Await(`((later) => {
		performance.now = () => later;
		document.dispatchEvent(new Event("visibilitychange"));
		return delete performance.now;
	})(performance.now() + 10000)`)
}
