//go:build integration

package nodesim

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/quota"
	"github.com/oncemq/oncemq/internal/security/scram"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	securedTopic = "payments"
	forged       = "forged"
	// securityPeriod is how long the clients and the faults of one seed go on.
	securityPeriod = 40 * time.Second
)

func (id nodeID) saslAddress() string { return id.String() + ":9094" }

func (h *host) listenSASL() net.Listener {
	return server.Endpoint{Listener: h.listen(h.id.saslAddress()), Config: &request.Listener{Name: request.DefaultListener, SASL: []string{"PLAIN"}}}
}

// user is a client whose password is its name, or the anonymous one. It sends one request at a time.
type user struct {
	*cluster
	name  string
	conns map[nodeID]*rawclient.Client
}

func (c *cluster) user(t *testing.T, name string) *user {
	u := &user{c, name, map[nodeID]*rawclient.Client{}}
	t.Cleanup(func() {
		for _, conn := range u.conns {
			conn.Close()
		}
	})
	return u
}

// ask returns the response, or nil if none came.
func (u *user) ask(to nodeID, req kmsg.Request) kmsg.Response {
	if u.name == "" {
		resp, _ := u.roundtrip(to, req)
		return resp
	}
	client, reqs := u.conns[to], []kmsg.Request{req}
	if client == nil {
		conn, err := (&host{net: u.net, id: outside}).dial(context.Background(), to.saslAddress())
		if err != nil {
			return nil
		}
		client = rawclient.New(conn, rawclient.Options{Timeout: clientTimeout})
		reqs = []kmsg.Request{&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"},
			&kmsg.SASLAuthenticateRequest{Version: 2, SASLAuthBytes: []byte("\x00" + u.name + "\x00" + u.name)}, req}
	}
	var resp kmsg.Response
	for _, req := range reqs {
		var err error
		if resp, err = rawclient.Roundtrip[kmsg.Response](client, req); err != nil {
			client.Close()
			delete(u.conns, to)
			return nil
		}
		if login, ok := resp.(*kmsg.SASLAuthenticateResponse); ok && login.ErrorCode != 0 {
			u.fail("%v rejected the login of %s", to, u.name)
		}
	}
	u.conns[to] = client
	return resp
}

// newID returns a producer ID, or -1.
func (u *user) newID(to nodeID) batch.ProducerID {
	resp, ok := u.ask(to, &kmsg.InitProducerIDRequest{Version: 4, ProducerID: -1, ProducerEpoch: -1}).(*kmsg.InitProducerIDResponse)
	if !ok {
		return -1
	}
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil && !kerr.IsRetriable(err) {
		u.fail("InitProducerId of %s on %v: %v", u.name, to, err)
	}
	return batch.ProducerID(resp.ProducerID)
}

// write sends one record. Without a response the error is REQUEST_TIMED_OUT.
func (u *user) write(to nodeID, id batch.Identity, value string) error {
	req := rawclient.ProduceRequest(12, rawclient.Topic{Name: securedTopic}, 0, rawclient.Idempotent(id.ID, id.Epoch, id.First, []byte(value)).Bytes())
	req.TimeoutMillis = millis(produceTimeout)
	if resp, ok := u.ask(to, req).(*kmsg.ProduceResponse); ok {
		return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
	}
	return kerr.RequestTimedOut
}

// store retries a record on all nodes until one acknowledges it. No node may reject it finally.
func (u *user) store(id batch.Identity, value string) {
	u.eventually(value+" is acknowledged", func() bool {
		return slices.ContainsFunc(nodes, func(to nodeID) bool {
			err := u.write(to, id, value)
			if err != nil && !kerr.IsRetriable(err) {
				u.fail("%v rejected %s, %+v: %v", to, value, id, err)
			}
			return !kerr.IsRetriable(err)
		})
	})
}

// forge sends a record with a producer ID that is not the user's, and reports whether it is denied.
// Otherwise the error must be retriable.
func (u *user) forge(to nodeID, id batch.Identity) (denied bool) {
	err := u.write(to, id, forged)
	if denied = errors.Is(err, kerr.ClusterAuthorizationFailed); !denied && !kerr.IsRetriable(err) {
		u.fail("%v let %q use %+v: %v", to, u.name, id, err)
	}
	return denied
}

// change commits a command, which must be safe to repeat, through any node.
func (c *cluster) change(command metadata.Command) {
	c.eventually(fmt.Sprintf("%T is committed", command), func() bool {
		return slices.ContainsFunc(nodes, func(id nodeID) bool {
			ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
			defer cancel()
			p := c.machines[id].process.Load()
			return p != nil && p.broker.Load() != nil && p.broker.Load().Node.Execute(ctx, command) == nil
		})
	})
}

func allow(principal security.Principal, operation acl.Operation, on acl.Resource) acl.ACL {
	return acl.ACL{Resource: on, Pattern: acl.Literal, Principal: principal, Host: acl.Wildcard, Operation: operation, Permission: acl.Allow}
}

// secure creates users and enforces ACLs, under which everyone may write, and the anonymous clients
// of the other tests may do anything.
func (c *cluster) secure(users ...string) {
	for _, name := range users {
		c.eventually("user "+name+" exists", func() bool {
			resp, _ := c.roundtrip(1, kafkatest.SetPassword(name, name, scram.SHA256))
			created, ok := resp.(*kmsg.AlterUserSCRAMCredentialsResponse)
			return ok && created.Results[0].ErrorCode == 0
		})
	}
	c.change(&metadata.CreateACLs{ACLs: []acl.ACL{
		allow(acl.Everyone, acl.Write, acl.Topic(securedTopic)), allow(security.Anonymous, acl.All, acl.Cluster),
		allow(security.Anonymous, acl.All, acl.Topic(acl.Wildcard)), allow(security.Anonymous, acl.All, acl.Group(acl.Wildcard)),
	}})
	c.change(&metadata.SetACLMode{Mode: acl.Enforce})
	pause(staleMax)
}

// securedLog returns the values in the topic.
func (c *cluster) securedLog() (values []string) {
	c.eventually("the log is read", func() bool {
		return slices.ContainsFunc(nodes, func(to nodeID) bool {
			resp, _ := c.roundtrip(to, rawclient.FetchRequest(12, rawclient.Topic{Name: securedTopic}, 0, 0, 0))
			if resp == nil {
				return false
			}
			got, err := rawclient.FetchResultOf(resp)
			for _, b := range got.Batches {
				values = append(values, string(b.Records[0]))
			}
			return err == nil && got.Code == 0
		})
	})
	return values
}

// A partition's leader that has not heard of a producer ID block lets no one else take its place.
func TestStaleLeaderProtectsAProducerID(t *testing.T) {
	t.Parallel()
	runScenario(t, "only replica isolated", func(s *scenario) {
		s.create(forever, 1)
		s.must(s.createTopic(s.leader, securedTopic, forever, []nodeID{s.victim}))
		s.secure("alice", "mallory")
		alice, mallory := s.user(s.t, "alice"), s.user(s.t, "mallory")
		mallory.newID(s.victim) // logs in
		heal := s.breakLinks(linkFault{cut: true}, linksOf(s.victim))
		first := batch.Identity{ID: alice.newID(s.leader)}
		if mallory.forge(s.victim, first) {
			s.t.Error("the victim knew the block")
		}
		if err := alice.write(s.victim, first, "paid"); !kerr.IsRetriable(err) {
			s.t.Errorf("the owner's batch: %v, want a retriable error", err)
		}
		heal()
		s.eventually("the foreign batch is denied", func() bool { return mallory.forge(s.victim, first) })
		alice.store(first, "paid")
		if got := s.securedLog(); !slices.Equal(got, []string{"paid"}) {
			s.t.Errorf("the log holds %q, want only the owner's record", got)
		}
	})
}

// securityRun is the clients of TestSecuritySeeds.
type securityRun struct {
	*workload
	// next is the batch that an owner is about to send.
	next             atomic.Pointer[batch.Identity]
	acknowledged     sync.Map // user name → []string
	denials, revoked atomic.Int64
}

// While nodes crash and links fail, owners lose no record to foreign batches or quotas, and each ACL
// change takes effect.
func TestSecuritySeeds(t *testing.T) {
	t.Parallel()
	for seed := *firstSeed; seed < *firstSeed+max(*seeds/defaultSeeds, 1); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { synctest.Test(t, func(t *testing.T) { runSecuritySeed(t, seed) }) })
	}
}

func runSecuritySeed(t *testing.T, seed uint64) {
	c, d := startCluster(seed, keepAll), newRNG(seed)
	defer c.finish(t, fmt.Sprint("security seed ", seed))
	c.secure("alice", "bob", "carol", "mallory")
	c.onAnyNode("the topic exists", func(to nodeID) *op { return c.createTopic(to, securedTopic, forever, nodes) })
	limit := quota.Change{Entity: quota.Entity{User: quota.Part{Name: "bob"}}, Rates: map[string]float64{"producer_byte_rate": 100, "request_percentage": 0.01}}
	perIP := quota.Change{Entity: quota.Entity{IP: quota.Part{Default: true}}, Rates: map[string]float64{"connection_creation_rate": 1000}}
	c.change(&metadata.AlterQuotas{Changes: []quota.Change{limit, perIP}})
	r := &securityRun{workload: &workload{cluster: c, until: c.now() + securityPeriod}}
	r.next.Store(&batch.Identity{ID: 1 << 62})
	for _, name := range []string{"alice", "bob"} {
		r.spawn(d, func(d rng) { r.runOwner(d, c.user(t, name)) })
	}
	for _, name := range []string{"mallory", ""} {
		r.spawn(d, func(d rng) { r.runForger(d, c.user(t, name)) })
	}
	r.spawn(d, func(rng) { r.runACLChanges(c.user(t, "carol")) })
	r.spawn(d, r.runFaults)
	r.clients.Wait()

	for _, id := range nodes {
		c.powerOff(id, d.Rand)
	}
	for _, id := range nodes {
		c.start(id, keepAll)
	}
	log, mallory := c.securedLog(), c.user(t, "mallory")
	r.acknowledged.Range(func(name, want any) bool {
		got := slices.DeleteFunc(slices.Clone(log), func(value string) bool { return !strings.HasPrefix(value, name.(string)) })
		if len(got) == 0 || !slices.Equal(got, want.([]string)) {
			t.Errorf("the log holds %q, but %q were acknowledged", got, want)
		}
		return true
	})
	if slices.Contains(log, forged) || r.denials.Load() == 0 || r.revoked.Load() == 0 {
		t.Errorf("log %q after %d denials and %d revocations, want no forged record and some of each", log, r.denials.Load(), r.revoked.Load())
	}
	for _, id := range nodes {
		c.eventually("the owner and the quotas have survived on "+id.String(), func() bool {
			resp, _ := c.roundtrip(id, &kmsg.DescribeClientQuotasRequest{})
			quotas, ok := resp.(*kmsg.DescribeClientQuotasResponse)
			return ok && len(quotas.Entries) == 2 && mallory.forge(id, *r.next.Load())
		})
	}
}

// runOwner writes a few records with each of many producer IDs, and announces each batch first.
func (r *securityRun) runOwner(d rng, u *user) {
	var acknowledged []string
	for r.active() {
		id := u.newID(d.node())
		for sequence := batch.Sequence(0); id >= 0 && sequence < 3; sequence++ {
			next, value := batch.Identity{ID: id, First: sequence}, fmt.Sprint(u.name, len(acknowledged))
			r.next.Store(&next)
			pause(d.between(0, 400*time.Millisecond))
			u.store(next, value)
			acknowledged = append(acknowledged, value)
		}
		pause(100 * time.Millisecond)
	}
	r.acknowledged.Store(u.name, acknowledged)
}

// runForger sends the announced batch, the same with a higher epoch, or the owner's next first one.
func (r *securityRun) runForger(d rng, u *user) {
	for ; r.active(); pause(d.between(0, 200*time.Millisecond)) {
		id := *r.next.Load()
		if u.forge(d.node(), pick(d, id, id, batch.Identity{ID: id.ID, Epoch: 1}, batch.Identity{ID: id.ID + 1})) {
			r.denials.Add(1)
		}
	}
}

// runACLChanges denies a user's writes and allows them again. An allowed write is never denied, and a
// denied one is not stored once every node has the change or has lost its lease.
func (r *securityRun) runACLChanges(u *user) {
	deny, plain := allow(security.User(u.name), acl.Write, acl.Topic(securedTopic)), batch.Identity{ID: -1, Epoch: -1, First: -1}
	deny.Permission = acl.Deny
	for r.active() {
		r.change(&metadata.CreateACLs{ACLs: []acl.ACL{deny}})
		pause(staleMax)
		for _, to := range nodes {
			if err := u.write(to, plain, forged); errors.Is(err, kerr.TopicAuthorizationFailed) {
				r.revoked.Add(1)
			}
		}
		r.change(&metadata.DeleteACLs{ACLs: []acl.ACL{deny}})
		u.store(plain, u.name)
	}
}

// runFaults restarts nodes, and keeps the metadata from them.
func (r *securityRun) runFaults(d rng) {
	for ; r.active(); pause(d.between(time.Second, 4*time.Second)) {
		id, length := d.node(), d.between(time.Second, 6*time.Second)
		if d.chance(50) {
			r.note("%v loses power", id)
			r.powerOff(id, d.fork().Rand)
			pause(length)
			r.cluster.start(id, keepAll)
			continue
		}
		fault, links := pick(d, linkFault{cut: true}, linkFault{delay: 700 * time.Millisecond}), pick(d, linksOf(id), both(id, id.next()))
		r.note("%v %v", links, fault)
		r.net.set(fault, links...)
		pause(length)
		r.net.set(linkFault{}, links...)
	}
}
