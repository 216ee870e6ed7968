package api_test

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/request"
)

type denialList struct {
	Denials    []adminclient.Denial
	Total      int
	Principals []struct{ Principal string }
	Warnings   []string
}

func (c *cluster) denials(t *testing.T, query string) (list denialList) {
	t.Helper()
	c.do(t, "GET", "/v1/denials?"+query, "").want(t, http.StatusOK, &list)
	return list
}

// denyOn makes a node deny a principal WRITE on a topic, once.
func (c *cluster) denyOn(t *testing.T, node int, p security.Principal, topic string) {
	t.Helper()
	session := &request.Session{Listener: &request.Listener{Name: request.DefaultListener}, Principal: p}
	eventually(t, func() bool { // an unconfirmed denial is not recorded
		return c.nodes[node-1].Authorize(t.Context(), session, "Produce", acl.Write, acl.Topic(topic)) == request.ErrDenied
	})
}

// unusedPrincipal returns a principal that has no denials from earlier runs of a test.
func (c *cluster) unusedPrincipal(t *testing.T) security.Principal {
	for n := 0; ; n++ {
		if p := security.User(fmt.Sprint(t.Name(), n)); c.denials(t, "principal="+string(p)).Total == 0 {
			return p
		}
	}
}

func TestDenialsOfAllNodesAreMerged(t *testing.T) {
	t.Parallel()
	c := shared(t)
	p := c.unusedPrincipal(t)
	for _, node := range []int{3, 1, 3} {
		c.denyOn(t, node, p, "merged")
	}
	c.denyOn(t, 2, p, "single")
	c.denyOn(t, 2, p+"-other", "merged")
	var list denialList
	eventually(t, func() bool {
		list = c.denials(t, "principal="+strings.TrimPrefix(string(p), security.UserPrefix))
		return list.Warnings == nil
	})
	var got []string
	for _, d := range list.Denials {
		got = append(got, fmt.Sprint(d.Name, d.Nodes, d.Count, d.Remedies[0].Command))
	}
	command := "oncemq acl allow " + string(p) + " --operation write --topic "
	if slices.Sort(got); !slices.Equal(got, []string{"merged[1 3] 3" + command + "merged", "single[2] 1" + command + "single"}) {
		t.Errorf("denials = %q", got)
	}
	if page := c.denials(t, "offset=1&principal="+string(p)); len(page.Denials) != 1 || page.Total != 2 || len(page.Principals) != 1 {
		t.Errorf("second page = %+v", page)
	}
}

// renamingConn makes a node see an operation that it does not have.
type renamingConn struct{ net.Conn }

func (c renamingConn) Write(b []byte) (int, error) {
	return c.Conn.Write(bytes.ReplaceAll(b, []byte(adminapi.DescribeDenials), bytes.ToUpper([]byte(adminapi.DescribeDenials))))
}

func TestDenialsWarnOfNodesThatAreOldOrUnreachable(t *testing.T) {
	t.Parallel()
	c := shared(t)
	p := c.unusedPrincipal(t)
	c.denyOn(t, 1, p, "t")
	list := c.withDial(t, func(ctx context.Context, s *request.Session, address string) (net.Conn, error) {
		if address == request.NodeAddress(3) {
			return nil, &net.OpError{Op: "dial", Err: net.ErrClosed}
		}
		conn, err := c.nodes[0].Dial(ctx, s, address)
		if err == nil && address == request.NodeAddress(2) {
			conn = renamingConn{conn}
		}
		return conn, err
	})
	eventually(t, func() bool { // a busy node 2 may time out instead
		got := list.denials(t, "principal="+string(p))
		if got.Total != 1 || len(got.Warnings) != 2 || !strings.Contains(got.Warnings[1], "node 3") {
			t.Fatalf("list = %+v, want the denial of node 1 and two warnings", got)
		}
		return strings.Contains(got.Warnings[0], "upgrade the node")
	})
}

func TestPollingIsListedOnlyAsProbes(t *testing.T) {
	t.Parallel()
	c := shared(t)
	p := c.unusedPrincipal(t)
	for _, path := range []string{"/v1/cluster", "/v1/stats", "/v1/groups", "/v1/topics?activity=true", "/v1/denials", "/v1/topics/asked-for"} {
		eventually(t, func() bool { return c.do(t, "GET", path, "", asHeader, string(p)).status < 500 })
	}
	own := func(query string) []adminclient.Denial {
		return slices.DeleteFunc(c.denials(t, query+"&limit=1000").Denials, func(d adminclient.Denial) bool { return d.Principal != string(p) })
	}
	if list := own("probes=false"); len(list) != 1 || list[0].Name != "asked-for" {
		t.Errorf("denials = %+v, want only that of the named topic", list)
	}
	// A script may need what the console only polls, so the list of one principal hides nothing.
	for _, query := range []string{"probes=true", "principal=" + string(p)} {
		if list := own(query); len(list) < 4 {
			t.Errorf("%s: denials = %+v, want those of the polls too", query, list)
		}
	}
}

func TestAccessListsFilterByPrincipal(t *testing.T) {
	t.Parallel()
	c, ctx := shared(t), testContext(t)
	var acls []acl.ACL
	var quotas []kadm.AlterClientQuotaEntry
	for _, name := range []string{"listed", "listed-2", "*"} {
		acls = append(acls, acl.ACL{Resource: acl.Group("listed"), Pattern: acl.Literal, Principal: security.User(name), Host: "*", Operation: acl.Delete, Permission: acl.Deny})
		entity := kadm.ClientQuotaEntity{{Type: "user", Name: &name}, {Type: "client-id", Name: new("listed")}}
		if name == "*" {
			entity[0].Name = nil
		}
		quotas = append(quotas, kadm.AlterClientQuotaEntry{Entity: entity, Ops: []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: 1024}}})
	}
	eventually(t, func() bool {
		altered, err := c.admin.AlterClientQuotas(ctx, quotas)
		users, usersErr := c.admin.AlterUserSCRAMs(ctx, nil, []kadm.UpsertSCRAM{{User: "listed", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: "hunter2"}})
		return err == nil && !slices.ContainsFunc(altered, func(a kadm.AlteredClientQuota) bool { return a.Err != nil }) &&
			usersErr == nil && users.Ok() && c.nodes[0].Node().Execute(ctx, &metadata.CreateACLs{ACLs: acls}) == nil
	})
	for path, want := range map[string][]string{
		"/v1/acls?principal=listed":         {`"User:listed"`, `"User:*"`},
		"/v1/quotas?principal=User:listed":  {`"user":"listed"`, `"user":null`, `"producer_byte_rate":1024`},
		"/v1/users?principal=listed":        {`{"users":[{"user":"listed","mechanisms":["SCRAM-SHA-512"]}],"total":1}`},
		"/v1/users?principal=listed-2":      {`{"users":[],"total":0}`},
		"/v1/acls?principal=*&offset=10000": {`"acls":[]`},
		"/v1/acl-mode":                      {`"mode":"enforce"`, `"super_users":["User:ANONYMOUS"]`},
	} {
		body := string(c.do(t, "GET", path, "").body)
		if strings.Contains(body, "listed-2") || slices.ContainsFunc(want, func(part string) bool { return !strings.Contains(body, part) }) {
			t.Errorf("%s: %s, want %q and no other user", path, body, want)
		}
	}
	c.do(t, "GET", "/v1/denials?principal="+strings.Repeat("x", 2000), "").wantError(t, http.StatusBadRequest, "INVALID_REQUEST")
}
