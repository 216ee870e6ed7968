package server_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	franzscram "github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/audit"
	"github.com/oncemq/oncemq/internal/security/scram"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// test/conformance/access compares the codes of every API with Kafka's. These tests cover what
// depends on time, on the state of the node, or on OnceMQ's own features.

// guarded is a server with the topics t (two partitions with records) and u, and an anonymous client.
type guarded struct {
	*servertest.Harness
	t *testing.T
	c *kafkatest.Client

	mu     sync.Mutex
	events []string
}

func runGuarded(t *testing.T, mode acl.Mode, f func(*testing.T, *guarded)) {
	synctest.Test(t, func(t *testing.T) {
		node, g := fakenode.TwoPartitions(), &guarded{t: t}
		node.AddTopic("u", 1)
		g.Harness = servertest.Start(t, server.Config{SuperUsers: []security.Principal{"User:root"}, Audit: g.record}, node)
		defer g.Stop()
		if err := node.Finalize(t.Context(), nil); err != nil {
			t.Fatal(err)
		}
		g.change(&metadata.SetACLMode{Mode: mode})
		g.c = g.Client()
		defer g.c.Close()
		f(t, g)
	})
}

func (g *guarded) record(e audit.Event) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.events = append(g.events, strings.Join(strings.Fields(fmt.Sprint(e.Kind, " ", e.Action, " ", e.Operation, " ", e.Resource, " ", e.Detail, " ", e.Result)), " "))
}

// wantEvents checks and forgets the audit events so far.
func (g *guarded) wantEvents(want ...string) {
	g.t.Helper()
	synctest.Wait()
	g.mu.Lock()
	defer g.mu.Unlock()
	if !slices.Equal(g.events, want) {
		g.t.Errorf("audit events = %q, want %q", g.events, want)
	}
	g.events = nil
}

func (g *guarded) change(c metadata.Command) {
	if err := g.Node.Execute(g.t.Context(), c); err != nil {
		g.t.Error(err)
	}
}

func allowing(op acl.Operation, r acl.Resource) []acl.ACL {
	return []acl.ACL{{Resource: r, Pattern: acl.Literal, Principal: acl.Everyone, Host: "*", Operation: op, Permission: acl.Allow}}
}

func (g *guarded) grant(op acl.Operation, r acl.Resource) {
	g.change(&metadata.CreateACLs{ACLs: allowing(op, r)})
}

func (g *guarded) revoke(op acl.Operation, r acl.Resource) {
	g.change(&metadata.DeleteACLs{ACLs: allowing(op, r)})
}

func (g *guarded) onRefresh(f func() error) {
	g.Node.Mu.Lock()
	defer g.Node.Mu.Unlock()
	g.Node.RefreshFunc = f
}

func (g *guarded) produce(b []byte) errcode.Code {
	return errcode.Code(kafkatest.Ask[*kmsg.ProduceResponse](g.c, kafkatest.ProduceOne(9, -1, b)).Topics[0].Partitions[0].ErrorCode)
}

func (g *guarded) admin(operation, arguments string) errcode.Code {
	return errcode.Code(kafkatest.Ask[*wire.AdminResponse](g.c, &wire.AdminRequest{Operation: operation, Arguments: []byte(arguments)}).ErrorCode)
}

var errNoMajority = errors.New("no majority")

// A denial is final only on confirmed ACLs.
func TestDenialNeedsConfirmedACLs(t *testing.T) {
	for name, x := range map[string]struct {
		op                         acl.Operation
		resource                   acl.Resource
		denied, retriable, allowed errcode.Code
		send                       func(*guarded) int16
	}{
		"Produce": {acl.Write, acl.Topic("t"), 29, 6, 0, func(g *guarded) int16 { return int16(g.produce(kafkatest.Plain(1, "x"))) }},
		"Fetch by ID": {acl.Read, acl.Topic("t"), 29, 6, 0, func(g *guarded) int16 {
			return kafkatest.Ask[*kmsg.FetchResponse](g.c, kafkatest.Fetch(13, 0)).Topics[0].Partitions[0].ErrorCode
		}},
		"Metadata": {acl.Write, acl.Topic("t"), 29, 5, 0, func(g *guarded) int16 {
			return kafkatest.Ask[*kmsg.MetadataResponse](g.c, kafkatest.Metadata(9, "t")).Topics[0].ErrorCode
		}},
		"CreateTopics": {acl.Create, acl.Cluster, 29, 7, 0, func(g *guarded) int16 {
			req := &kmsg.CreateTopicsRequest{Topics: []kmsg.CreateTopicsRequestTopic{{Topic: "new", NumPartitions: 1, ReplicationFactor: 1}}}
			return kafkatest.Ask[*kmsg.CreateTopicsResponse](g.c, req).Topics[0].ErrorCode
		}},
		"InitProducerId": {acl.Write, acl.Topic("u"), 31, 14, 0, func(g *guarded) int16 {
			return kafkatest.Ask[*kmsg.InitProducerIDResponse](g.c, kmsg.NewPtrInitProducerIDRequest()).ErrorCode
		}},
		"FindCoordinator": {acl.Read, acl.Group("g"), 30, 15, 0, func(g *guarded) int16 { return kafkatest.FindCoordinator(g.c, 4, "g").ErrorCode }},
		"FindCoordinator of a transactional ID": {acl.Describe, acl.TransactionalID("x"), 53, 15, 0, func(g *guarded) int16 {
			return kafkatest.Ask[*kmsg.FindCoordinatorResponse](g.c, &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorType: 1, CoordinatorKey: "x"}).ErrorCode
		}},
		"InitProducerId with a transactional ID": {acl.Write, acl.TransactionalID("x"), 53, 15, 0, func(g *guarded) int16 {
			return kafkatest.Ask[*kmsg.InitProducerIDResponse](g.c, &kmsg.InitProducerIDRequest{TransactionalID: new("x")}).ErrorCode
		}},
		"EndTxn": {acl.Write, acl.TransactionalID("x"), 53, 15, 0, func(g *guarded) int16 {
			return kafkatest.Ask[*kmsg.EndTxnResponse](g.c, &kmsg.EndTxnRequest{Version: 5, TransactionalID: "x"}).ErrorCode
		}},
		"DescribeLogDirs": {acl.Describe, acl.Cluster, 31, 7, 0, func(g *guarded) int16 {
			return kafkatest.Ask[*kmsg.DescribeLogDirsResponse](g.c, &kmsg.DescribeLogDirsRequest{Version: 4}).ErrorCode
		}},
		"status": {acl.Describe, acl.Cluster, 31, 7, 0, func(g *guarded) int16 { return int16(g.admin("status", "{}")) }},
	} {
		runGuarded(t, acl.Enforce, func(t *testing.T, g *guarded) {
			g.Node.SetTransactions(true)
			g.onRefresh(func() error { return errNoMajority })
			unconfirmed := x.send(g)
			g.wantEvents(map[string][]string{"CreateTopics": {"change CreateTopics Topic:new REQUEST_TIMED_OUT"}}[name]...)
			g.onRefresh(nil)
			denied := x.send(g)
			g.WantLog("operation denied by ACLs", "User:ANONYMOUS")
			g.onRefresh(func() error { g.grant(x.op, x.resource); return nil })
			if allowed := x.send(g); unconfirmed != int16(x.retriable) || denied != int16(x.denied) || allowed != int16(x.allowed) {
				t.Errorf("%s: codes = %d, %d, %d; want %d, %d, %d", name, unconfirmed, denied, allowed, x.retriable, x.denied, x.allowed)
			}
		})
	}
}

func TestDeniedClientsSharePacedConfirmations(t *testing.T) {
	runGuarded(t, acl.Enforce, func(t *testing.T, g *guarded) {
		g.grant(acl.Write, acl.Topic("t"))
		const clients, requests = 8, 20
		var flood sync.WaitGroup
		start := time.Now()
		for range clients {
			c := g.Client()
			defer c.Close()
			flood.Go(func() {
				for range requests {
					kafkatest.RoundTrip(c, kafkatest.Fetch(12, 0))
				}
			})
		}
		if code := g.produce(kafkatest.Plain(1, "x")); code != errcode.None || time.Since(start) > 0 {
			t.Errorf("allowed client: code %d after %v", code, time.Since(start))
		}
		flood.Wait()
		if took := time.Since(start); took != requests*request.DenialInterval {
			t.Errorf("%d denials on each connection took %v, want %v each", requests, took, request.DenialInterval)
		}
		g.wantEvents("denial Fetch READ Topic:t denied")
		g.WantLog("operation denied by ACLs", "READ", "Topic:t")
	})
}

// The pause before a denial would otherwise tell which topics exist.
func TestDenialTakesAsLongForATopicThatDoesNotExist(t *testing.T) {
	for api, about := range map[string]func(topic string) kmsg.Request{
		"Metadata": func(topic string) kmsg.Request {
			return &kmsg.MetadataRequest{Version: 9, Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}}
		},
		"ConsumerGroupHeartbeat": func(topic string) kmsg.Request {
			return &kmsg.ConsumerGroupHeartbeatRequest{Version: 1, Group: "g", MemberID: "m", SubscribedTopicNames: []string{topic}}
		},
	} {
		runGuarded(t, acl.Enforce, func(t *testing.T, g *guarded) {
			g.grant(acl.Read, acl.Group("g"))
			took := func(topic string) time.Duration {
				elapse(time.Second)
				start := time.Now()
				for range 10 {
					kafkatest.RoundTrip(g.c, about(topic))
				}
				return time.Since(start)
			}
			if existing, missing := took("t"), took("missing"); existing == 0 || existing != missing {
				t.Errorf("%s: denials took %v for a topic that exists, and %v for another", api, existing, missing)
			}
		})
	}
}

// Batches behind one whose denial was retriable must not look like a loss to the partition. But a
// client without access must not be able to announce a retry for another's producer.
func TestUnconfirmedDenialKeepsTheSequenceGapRetriable(t *testing.T) {
	runGuarded(t, acl.Enforce, func(t *testing.T, g *guarded) {
		expected := func() []batch.Identity {
			p := g.Node.At("t", 0)
			p.Mu.Lock()
			defer p.Mu.Unlock()
			return slices.Clone(p.Expected)
		}
		g.onRefresh(func() error { return errNoMajority })
		for sequence := range batch.Sequence(2) {
			if code := g.produce(kafkatest.Batch(1<<32, 0, sequence, 1, "x")); code != errcode.NotLeaderOrFollower || len(expected()) > 0 {
				t.Fatalf("code = %d, partition expects %v", code, expected())
			}
		}
		g.grant(acl.Write, acl.Topic("t"))
		g.produce(kafkatest.Batch(1<<32, 0, 2, 1, "x"))
		first, _ := batch.ParseHeader(kafkatest.Batch(1<<32, 0, 0, 1, "x"))
		if got := expected(); !slices.Equal(got, []batch.Identity{first.Identity()}) {
			t.Errorf("partition expects the retries %v, want that of the first batch", got)
		}
	})
}

func TestDeniedProduceWithoutAcksClosesTheConnection(t *testing.T) {
	runGuarded(t, acl.Enforce, func(t *testing.T, g *guarded) {
		before := g.Node.At("t", 0).Status().NextOffset
		g.c.Send(kafkatest.ProduceOne(9, 0, kafkatest.Plain(1, "x")))
		g.c.WantClosed()
		if after := g.Node.At("t", 0).Status().NextOffset; after != before {
			t.Errorf("next offset went from %d to %d", before, after)
		}
	})
}

func fetchCodes(resp kmsg.Response) (codes string) {
	for _, topic := range resp.(*kmsg.FetchResponse).Topics {
		for _, p := range topic.Partitions {
			codes += fmt.Sprintf("%s:%d+%d ", topic.Topic, p.ErrorCode, len(p.RecordBatches))
		}
	}
	return codes
}

func longPoll(req *kmsg.FetchRequest) *kmsg.FetchRequest {
	req.MaxWaitMillis, req.MinBytes = 60_000, 1
	return req
}

func TestRevocationEndsFetches(t *testing.T) {
	for name, revoke := range map[string]func(g *guarded, session int32){
		"waiting": func(g *guarded, _ int32) {
			g.c.Send(longPoll(kafkatest.SessionFetch(12, 0, -1, "u/0@0")))
			synctest.Wait()
			g.revoke(acl.Read, acl.Topic("u"))
		},
		"waiting, and a record arrives": func(g *guarded, _ int32) {
			g.c.Send(longPoll(kafkatest.SessionFetch(12, 0, -1, "u/0@0")))
			synctest.Wait()
			g.revoke(acl.Read, acl.Topic("u"))
			g.Node.At("u", 0).Append(kafkatest.Plain(1, "secret"))
		},
		"idle in a waiting session": func(g *guarded, session int32) {
			g.c.Send(longPoll(kafkatest.SessionFetch(12, session, 1, "")))
			synctest.Wait()
			g.revoke(acl.Read, acl.Topic("u"))
		},
		"idle in a session": func(g *guarded, session int32) {
			g.revoke(acl.Read, acl.Topic("u"))
			g.c.Send(kafkatest.SessionFetch(12, session, 1, ""))
		},
	} {
		runGuarded(t, acl.Enforce, func(t *testing.T, g *guarded) {
			g.grant(acl.Read, acl.Topic("t"))
			g.grant(acl.Read, acl.Topic("u"))
			revoke(g, kafkatest.Ask[*kmsg.FetchResponse](g.c, kafkatest.SessionFetch(12, 0, 0, "t/0@9 u/0@0")).SessionID)
			start := time.Now()
			if got := fetchCodes(g.c.Receive()); got != "u:29+0 " || time.Since(start) >= time.Second {
				t.Errorf("%s: response = %q after %v, want only the denial of u within 1 s", name, got, time.Since(start))
			}
		})
	}
}

func TestEnforcementReachesAFetchThatWaitedBefore(t *testing.T) {
	runGuarded(t, acl.Off, func(t *testing.T, g *guarded) {
		g.c.Send(longPoll(kafkatest.SessionFetch(12, 0, 0, "u/0@0")))
		synctest.Wait()
		g.change(&metadata.SetACLMode{Mode: acl.Enforce})
		g.Node.At("u", 0).Append(kafkatest.Plain(1, "secret"))
		if got := fetchCodes(g.c.Receive()); got != "u:29+0 " {
			t.Errorf("response = %q, want a denial", got)
		}
		if id := kafkatest.Ask[*kmsg.FetchResponse](g.c, kafkatest.SessionFetch(12, 0, 0, "u/0@0")).SessionID; id != 0 {
			t.Errorf("a client that can read nothing got the session %d", id)
		}
	})
}

func TestFetchSessionBelongsToItsPrincipal(t *testing.T) {
	runGuarded(t, acl.Off, func(t *testing.T, g *guarded) {
		g.c.AlterUsers(kafkatest.SetPassword("other", "pw", scram.SHA256))
		plain, secure := memnet.NewListener(), memnet.NewListener()
		s, err := server.New(server.Config{}, g.Node, g.Coordinator, nil, g.Server.Log, time.Now)
		if err != nil {
			t.Fatal(err)
		}
		go s.Serve(t.Context(), plain, server.Endpoint{Listener: secure, Config: &request.Listener{Name: request.DefaultListener, SASL: []string{"SCRAM-SHA-256"}}})
		owner, other := kafkatest.NewClient(t, plain.Dial()), kafkatest.NewClient(t, secure.Dial())
		defer owner.Close()
		defer other.Close()
		other.LogIn(franzscram.Auth{User: "other", Pass: "pw"}.AsSha256Mechanism())
		id := kafkatest.Ask[*kmsg.FetchResponse](owner, kafkatest.SessionFetch(12, 0, 0, "t/0@0")).SessionID
		if code := kafkatest.Ask[*kmsg.FetchResponse](other, kafkatest.SessionFetch(12, id, 1, "")).ErrorCode; code != int16(errcode.FetchSessionIDNotFound) {
			t.Errorf("continuing another's session: code = %d", code)
		}
		kafkatest.RoundTrip(other, kafkatest.SessionFetch(12, id, -1, ""))
		if resp := kafkatest.Ask[*kmsg.FetchResponse](owner, kafkatest.SessionFetch(12, id, 1, "")); resp.ErrorCode != 0 || id == 0 {
			t.Errorf("session %d after another client tried to close it: code = %d", id, resp.ErrorCode)
		}
	})
}

func TestAuditModeAllowsAndRecords(t *testing.T) {
	runGuarded(t, acl.Audit, func(t *testing.T, g *guarded) {
		g.grant(acl.Read, acl.Topic("t"))
		g.onRefresh(func() error { t.Error("audit mode waited for the metadata"); return nil })
		for range 3 {
			if code := g.produce(kafkatest.Plain(1, "x")); code != errcode.None {
				t.Errorf("code = %d", code)
			}
		}
		kafkatest.RoundTrip(g.c, kafkatest.Fetch(12, 0))
		if topics := kafkatest.Ask[*kmsg.MetadataResponse](g.c, &kmsg.MetadataRequest{Version: 9}).Topics; len(topics) != 2 {
			t.Errorf("%d topics are listed, want all", len(topics))
		}
		g.wantEvents("denial Produce WRITE Topic:t allowed in audit mode")
		g.WantLog("would be denied", "WRITE", "Topic:t")
		time.Sleep(10 * time.Second)
		g.produce(kafkatest.Plain(1, "x"))
		g.wantEvents("denial Produce WRITE Topic:t allowed in audit mode")
	})
}

func TestChangesAreAudited(t *testing.T) {
	runGuarded(t, acl.Off, func(t *testing.T, g *guarded) {
		topics := []kmsg.CreateTopicsRequestTopic{{Topic: "new", NumPartitions: 1, ReplicationFactor: 1}, {Topic: "t"}}
		for _, req := range []kmsg.Request{
			&kmsg.CreateTopicsRequest{Version: 7, Topics: topics, ValidateOnly: true},
			&kmsg.CreateTopicsRequest{Version: 7, Topics: topics},
			&kmsg.MetadataRequest{Version: 9, Topics: []kmsg.MetadataRequestTopic{{Topic: new("auto")}}, AllowAutoTopicCreation: true},
			kafkatest.DeleteRecords(2, 1, 99),
			&kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
				ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t",
				Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "retention.ms", Value: new("5")}},
			}}},
			kafkatest.SetPassword("app", "pw", scram.SHA256),
			&kmsg.CreateACLsRequest{Version: 1, Creations: []kmsg.CreateACLsRequestCreation{{
				ResourceType: 2, ResourceName: "pay", ResourcePatternType: 4, Principal: "User:app", Host: "*", Operation: 4, PermissionType: 3,
			}}},
			kafkatest.DeleteTopics(5, "u"),
			&wire.AdminRequest{Operation: "status", Arguments: []byte("{}")},
			&wire.AdminRequest{Operation: string(adminapi.ReadMetadata), Arguments: []byte("{}")},
			&wire.AdminRequest{Operation: string(adminapi.ReadLog), Arguments: []byte("{}")},
			&wire.AdminRequest{Operation: string(adminapi.SetACLMode), Arguments: []byte(`{"mode":"audit"}`)},
		} {
			kafkatest.RoundTrip(g.c, req)
		}
		g.wantEvents(
			"change CreateTopics Topic:new ok", "change CreateTopics Topic:t TOPIC_ALREADY_EXISTS", "change Metadata Topic:auto auto-creation ok",
			"change DeleteRecords Topic:t OFFSET_OUT_OF_RANGE", "change IncrementalAlterConfigs Topic:t retention.ms ok",
			"change AlterUserScramCredentials User:app ok", "change CreateAcls Topic:pay ALLOW WRITE to User:app from * on PREFIXED Topic:pay ok",
			"change DeleteTopics Topic:u ok", "change OnceMQAdmin Cluster:kafka-cluster read_metadata {} UNKNOWN_SERVER_ERROR", // the fake has no logs
			`change OnceMQAdmin Cluster:kafka-cluster set_acl_mode {"mode":"audit"} ok`)
	})
}

func TestAdminOperationsHaveRules(t *testing.T) {
	describe := []string{string(adminapi.DescribeStatus), string(adminapi.DescribeStats), string(adminapi.DescribeACLMode), string(adminapi.DescribeDenials)}
	alter := []string{
		string(adminapi.Finalize), string(adminapi.SetNodeState), string(adminapi.Rebalance), string(adminapi.CancelMoves),
		string(adminapi.SetReplicationFactor),
		string(adminapi.PlanRecovery), string(adminapi.Recover), string(adminapi.SetACLMode),
	}
	backup := []string{
		string(adminapi.ReadMetadata), string(adminapi.DescribeLog), string(adminapi.ReadLog),
		string(adminapi.PauseCommits), string(adminapi.ResumeCommits), string(adminapi.DescribeEnds),
	}
	runGuarded(t, acl.Enforce, func(t *testing.T, g *guarded) {
		wantDenied := func(denied ...[]string) {
			t.Helper()
			for _, operation := range slices.Concat(describe, alter, backup) {
				want := errcode.InvalidRequest // of the arguments
				if slices.Contains(slices.Concat(denied...), operation) {
					want = errcode.ClusterAuthorizationFailed
				}
				if code := g.admin(operation, "!"); code != want {
					t.Errorf("%s: code = %d, want %d", operation, code, want)
				}
			}
		}
		wantDenied(describe, alter, backup)
		g.grant(acl.Describe, acl.Cluster)
		wantDenied(alter, backup)
		g.grant(acl.All, acl.Cluster)
		wantDenied(backup)
		root := &request.Session{Listener: &request.Listener{}, Principal: "User:root"}
		g.change(&metadata.CreateACLs{ACLs: []acl.ACL{{Resource: acl.Cluster, Pattern: acl.Literal, Principal: acl.Everyone, Host: "*", Operation: acl.All, Permission: acl.Deny}}})
		if err := errors.Join(g.Server.AuthorizeCluster(t.Context(), root, "test", request.SuperUsersOnly), g.Server.AuthorizeCluster(t.Context(), root, "test", acl.Describe)); err != nil {
			t.Errorf("super user: %v", err)
		}
	})
}

func TestModeChangeDoesNotLockTheCallerOut(t *testing.T) {
	runGuarded(t, acl.Audit, func(t *testing.T, g *guarded) {
		set := func(mode string, want errcode.Code, then acl.Mode) {
			t.Helper()
			if code := g.admin(string(adminapi.SetACLMode), `{"mode":"`+mode+`"}`); code != want || g.Node.Topics().ACLMode() != then {
				t.Errorf("%s: code %d and mode %s, want %d and %s", mode, code, g.Node.Topics().ACLMode(), want, then)
			}
		}
		set("on", errcode.InvalidRequest, acl.Audit)
		set("enforce", errcode.PolicyViolation, acl.Audit)
		g.grant(acl.Alter, acl.Cluster)
		set("enforce", errcode.None, acl.Enforce)
		set("off", errcode.None, acl.Off)
	})
}

func TestDeniedTransactionalIDIsAudited(t *testing.T) {
	runGuarded(t, acl.Enforce, func(t *testing.T, g *guarded) {
		g.Node.SetTransactions(true)
		kafkatest.RoundTrip(g.c, &kmsg.EndTxnRequest{TransactionalID: "x"})
		g.wantEvents("denial EndTxn WRITE TransactionalId:x denied")
		if len(g.Transactions.Requests) > 0 {
			t.Errorf("the coordinator got %+v, want nothing", g.Transactions.Requests)
		}
	})
}
