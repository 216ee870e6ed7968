//go:build integration || race

package api_test

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/httpserver/api"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/request"
)

// The data that the test protects. The consumer group's name, which is also the transactional ID,
// starts with hiddenGroup.
const (
	hiddenTopic  = "hidden-topic"
	hiddenGroup  = "hidden-group"
	hiddenValue  = "hidden-value"
	hiddenConfig = "987654321" // retention.ms
)

// routeCase is a valid request for a route.
type routeCase struct {
	route, query, body string
	needs              []right
	// shows is in the response only with all the rights.
	shows string
	// lists means that a caller without rights gets an empty list instead of 403.
	lists bool
	// omits means that further rights would add sizes and settings.
	omits bool
	// reads is the end of the route's audit event, if it reveals records.
	reads string
}

// allows reports whether some rights include one, as READ does DESCRIBE.
func allows(rights []right, wanted right) bool {
	set := new(acl.Set)
	for _, r := range rights {
		set = set.With(r.from("*"))
	}
	return set.Allowed(acl.Client{Principal: "User:app"}, wanted.resource).Has(wanted.op)
}

// wantNamesRight checks that a denial names a right that the case needs and the user lacks. Granting
// it then leaves fewer rights missing.
func (c routeCase) wantNamesRight(t *testing.T, got response, granted []right) {
	t.Helper()
	for _, need := range c.needs {
		for _, named := range []right{need, {acl.Describe, need.resource}, {acl.DescribeConfigs, need.resource}} {
			text := request.DenialMessage(named.op, named.resource.Type)
			if named.resource != acl.Cluster {
				text += ` \"` + named.resource.Name + `\"`
			}
			if strings.Contains(string(got.body), text) && allows(c.needs, named) && !allows(granted, named) {
				return
			}
		}
	}
	t.Errorf("%s with %v: %s names no missing right of %v", c.route, granted, got.body, c.needs)
}

// routeCases has every route but those of queues. Those that change something come last.
func routeCases(group string) []routeCase {
	cluster := []right{{acl.Describe, acl.Cluster}}
	onTopic := func(op acl.Operation) []right { return []right{{op, acl.Topic(hiddenTopic)}} }
	onGroup := func(op acl.Operation) []right { return []right{{op, acl.Group(group)}} }
	onID := []right{{acl.Describe, acl.TransactionalID(group)}}
	return []routeCase{
		{route: "GET /v1/openapi.yaml", shows: "openapi:"},
		{route: "GET /v1/session", shows: `"User:app"`},
		{route: "GET /v1/listeners", shows: `"security_protocol":"SASL_SSL","sasl_mechanisms":["PLAIN"]`},
		{route: "GET /v1/cluster", needs: cluster, shows: `"nodes"`},
		{route: "GET /v1/cluster/check", needs: cluster, shows: `"check":"replicas"`},
		{route: "GET /v1/stats", needs: cluster, shows: `"started_ms"`},
		{route: "GET /v1/settings", needs: []right{{acl.DescribeConfigs, acl.Cluster}}, shows: `"log.dirs"`},
		{route: "GET /v1/denials", needs: cluster, shows: `"principals"`},
		{route: "GET /v1/acl-mode", needs: cluster, shows: `"User:admin"`},
		{route: "GET /v1/acls", needs: cluster, shows: `"ALLOW"`},
		{route: "GET /v1/users", needs: cluster, shows: `"user":"admin"`},
		{route: "GET /v1/quotas", needs: []right{{acl.DescribeConfigs, acl.Cluster}}, shows: `"quotas"`},
		{route: "GET /v1/groups", needs: onGroup(acl.Describe), shows: group, lists: true},
		{route: "GET /v1/groups/{group}", needs: slices.Concat(onGroup(acl.Describe), onTopic(acl.Describe)), shows: hiddenTopic},
		{route: "GET /v1/transactions", needs: onID, shows: group, lists: true},
		{route: "GET /v1/transactions/{transactional_id}", needs: onID, shows: `"timeout_ms"`},
		{route: "GET /v1/topics", needs: onTopic(acl.Describe), shows: hiddenTopic, lists: true, omits: true},
		{route: "GET /v1/topics/{topic}", needs: onTopic(acl.Describe), shows: `"end_offset":1`, omits: true},
		{route: "GET /v1/topics/{topic}/configs", needs: onTopic(acl.DescribeConfigs), shows: hiddenConfig},
		{route: "GET /v1/topics/{topic}/producers", needs: onTopic(acl.Read), shows: `"producer_id"`},
		{route: "GET /v1/topics/{topic}/idempotency-keys", reads: `"detail":"by idempotency key","records":1,"offsets":"0:0"`,
			query: "?key=k", needs: onTopic(acl.Read), shows: `"offset":0`},
		{route: "GET /v1/topics/{topic}/conflicts", reads: `"detail":"conflicts 0","records":1`,
			needs: onTopic(acl.Read), shows: `"conflicts":[`},
		{route: "GET /v1/topics/{topic}/conflicts/{position}", reads: `"detail":"conflicts 0","records":1`,
			needs: onTopic(acl.Read), shows: hiddenValue},
		{route: "GET /v1/topics/{topic}/records", reads: `"records":1,"offsets":"0:0"`,
			needs: onTopic(acl.Read), shows: hiddenValue},
		{route: "GET /v1/topics/{topic}/search", reads: `"detail":"by text","records":1,"offsets":"0:0"`,
			query: "?text=hidden", needs: onTopic(acl.Read), shows: hiddenValue},
		{route: "GET /v1/topics/{topic}/search/download", reads: `"detail":"by text","records":1,"offsets":"0:0"`,
			query: "?text=hidden", needs: onTopic(acl.Read), shows: hiddenValue},
		{route: "GET /v1/topics/{topic}/partitions/{partition}/records/{offset}/value", reads: `"records":1,"offsets":"0:0"`,
			needs: onTopic(acl.Read), shows: hiddenValue},
		{route: "GET /v1/groups/{group}/records", query: "?topic={topic}", needs: slices.Concat(onGroup(acl.Read), onTopic(acl.Read)), shows: `"committed_offset":1`},
		{route: "POST /v1/topics/{topic}/records", body: `{"value":"new"}`, needs: onTopic(acl.Write), shows: `"offset":1`},
		{route: "POST /v1/topics/{topic}/records/batch", body: `{"records":[{"value":"new"}]}`, needs: onTopic(acl.Write), shows: `"stored":1`},
		{route: "POST /v1/topics/{topic}/conflicts/{position}/resend", reads: `"detail":"conflicts 0","records":1`,
			body:  `{"idempotency_key":"new"}`,
			needs: slices.Concat(onTopic(acl.Read), onTopic(acl.Write)), shows: `"duplicate":false`},
		{route: "POST /v1/groups/{group}/offsets", body: `{"topic":"{topic}","topic_id":"{topic_id}","offsets":[{"partition":0,"committed_offset":1,"offset":2}]}`,
			needs: slices.Concat(onGroup(acl.Read), onTopic(acl.Read)), shows: `"duplicate":false`},
		{route: "POST /v1/groups/{group}/reset", body: `{"topic":"{topic}","to":"start","execute":true}`,
			needs: slices.Concat(onGroup(acl.Read), onTopic(acl.Read)), shows: `"dry_run":false`},
		{route: "DELETE /v1/groups/{group}", needs: onGroup(acl.Delete), shows: `"deleted":true`},
		{route: "PATCH /v1/topics/{topic}/configs", body: `{"set":{"retention.ms":"123456789"}}`, needs: onTopic(acl.AlterConfigs), shows: "123456789"},
		{route: "DELETE /v1/topics/{topic}", needs: onTopic(acl.Delete), shows: `"deleted":true`},
		{route: "POST /v1/topics", body: `{"topic":"{topic}"}`, needs: onTopic(acl.Create), shows: `"topic_id"`},
	}
}

// rightsTest has a topic and a consumer group that node 1 does not serve.
type rightsTest struct {
	*securedCluster
	group, topicID string
}

func newRightsTest(t *testing.T) *rightsTest {
	r, ctx := &rightsTest{securedCluster: startSecuredCluster(t)}, testContext(t)
	create := kmsg.NewPtrCreateTopicsRequest()
	create.Topics = []kmsg.CreateTopicsRequestTopic{{
		Topic: hiddenTopic, NumPartitions: -1, ReplicationFactor: -1,
		ReplicaAssignment: []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: []int32{2, 3}}},
		Configs: []kmsg.CreateTopicsRequestTopicConfig{
			{Name: "retention.ms", Value: new(hiddenConfig)},
			{Name: "dedup.by", Value: new("key")}, {Name: "dedup.conflict", Value: new("dead-letter")}, {Name: "dedup.missing", Value: new("store")},
		},
	}}
	created, err := create.RequestWith(ctx, r.kafka)
	must(t, err)
	r.topicID = base64.RawURLEncoding.EncodeToString(created.Topics[0].TopicID[:])
	must(t, r.kafka.ProduceSync(ctx, &kgo.Record{Topic: hiddenTopic, Key: []byte("k"), Value: []byte(hiddenValue)}).FirstErr())
	must(t, r.kafka.ProduceSync(ctx, &kgo.Record{Topic: hiddenTopic, Key: []byte("k"), Value: []byte(hiddenValue + "-2")}).FirstErr())
	attempt := 0
	eventually(t, func() bool {
		attempt++
		r.group = fmt.Sprint(hiddenGroup, attempt)
		return r.admin.FindGroupCoordinators(ctx, r.group)[r.group].NodeID > 1
	})
	must(t, r.admin.CommitAllOffsets(ctx, r.group, kadm.OffsetsList{{Topic: hiddenTopic, At: 1, LeaderEpoch: -1}}.Offsets()))
	r.enableTransactions(t)
	start := kmsg.NewPtrInitProducerIDRequest()
	start.TransactionalID, start.TransactionTimeoutMillis = &r.group, 60_000
	eventually(t, func() bool { // the first attempt closes a connection that predates transactions
		started, err := start.RequestWith(ctx, r.kafka)
		return err == nil && started.ErrorCode == 0
	})
	r.setPassword(t, "hunter2")
	return r
}

// send sends the request of a case for the given names.
func (r *rightsTest) send(t *testing.T, c routeCase, topic, group string, headers ...string) response {
	t.Helper()
	fill := strings.NewReplacer("{topic}", topic, "{topic_id}", r.topicID, "{group}", group, "{transactional_id}", group, "{partition}", "0", "{offset}", "0", "{position}", "0").Replace
	method, path, _ := strings.Cut(c.route, " ")
	return r.do(t, method, fill(path+c.query), fill(c.body), headers...)
}

// state describes all that a route can change.
func (r *rightsTest) state(t *testing.T) string {
	t.Helper()
	ctx := testContext(t)
	r.settle(t)
	listed, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, r.kafka) // kadm would use a cache
	must(t, err)
	var topics []string
	for _, topic := range listed.Topics {
		topics = append(topics, *topic.Topic+" "+base64.RawURLEncoding.EncodeToString(topic.TopicID[:]))
	}
	if slices.Sort(topics); !slices.Contains(topics, hiddenTopic+" "+r.topicID) {
		return fmt.Sprint(topics)
	}
	ends, endsErr := r.admin.ListEndOffsets(ctx, hiddenTopic)
	commits, commitsErr := r.admin.FetchOffsets(ctx, r.group)
	must(t, cmp.Or(endsErr, ends.Error(), commitsErr))

	// A response with an error for the topic has no configs, which would look like a change.
	var configs kadm.ResourceConfigs
	eventually(t, func() bool {
		configs, err = r.admin.DescribeTopicConfigs(ctx, hiddenTopic)
		must(t, err)
		if failure := configs[0].Err; failure != nil && !kerr.IsRetriable(failure) {
			t.Fatalf("describe the configs: %v", failure)
		}
		return configs[0].Err == nil
	})

	state := fmt.Sprint(topics, ends[hiddenTopic][0].Offset, len(commits), commits[hiddenTopic][0].At)
	for _, c := range configs[0].Configs {
		state += " " + c.MaybeValue()
	}
	return state
}

// wantDenied checks that the user app learns nothing from a case, not even whether the names exist.
func (r *rightsTest) wantDenied(t *testing.T, c routeCase, why string) {
	t.Helper()
	want, hidden := http.StatusForbidden, []string{hiddenValue, hiddenConfig, r.topicID}
	if c.lists {
		want, hidden = http.StatusOK, append(hidden, hiddenTopic, hiddenGroup)
	}
	// The denial is immediate. Its wording may differ for the 10 ms in which franz-go keeps metadata
	// that the caller was allowed to see.
	eventually(t, func() bool {
		got := r.send(t, c, hiddenTopic, r.group, asApp("hunter2")...)
		body := string(got.body)
		if got.status != want || slices.ContainsFunc(hidden, func(text string) bool { return strings.Contains(body, text) }) {
			t.Fatalf("%s: %d %s, want %d without any of %q", why, got.status, body, want, hidden)
		}
		if !c.lists {
			c.wantNamesRight(t, got, nil)
		}
		if c.lists && !strings.Contains(body, `"total":0,"hidden_`) {
			t.Fatalf("%s: %s does not say that its total leaves something out", why, body)
		}
		absent := r.send(t, c, "absent-topic", "absent-group", asApp("hunter2")...)
		renamed := strings.NewReplacer("absent-topic", hiddenTopic, "absent-group", r.group).Replace(string(absent.body))
		alike := absent.status == want && body == renamed
		if !alike {
			t.Logf("%s: %s, but for other names %d %s", why, body, absent.status, absent.body)
		}
		return alike
	})
}

// wantEachRightNeeded replaces each right in turn by all operations that do not imply it.
func (r *rightsTest) wantEachRightNeeded(t *testing.T, c routeCase) {
	t.Helper()
	for i, missing := range c.needs {
		rights := slices.Delete(slices.Clone(c.needs), i, i+1)
		for _, op := range []acl.Operation{acl.Read, acl.Write, acl.Create, acl.Delete, acl.Alter, acl.Describe, acl.DescribeConfigs, acl.AlterConfigs} {
			other := right{op, missing.resource}
			if other.resource.Type.Operations().Has(op) && !allows([]right{other}, missing) {
				rights = append(rights, other)
			}
		}
		r.grant(t, browserAddress, rights...)
		got := r.send(t, c, hiddenTopic, r.group, asApp("hunter2")...)
		if got.status == http.StatusForbidden {
			c.wantNamesRight(t, got, rights)
		} else if got.status != http.StatusOK || strings.Contains(string(got.body), c.shows) {
			t.Errorf("without %v: %d %s", missing, got.status, got.body)
		}
	}
}

// appOverHTTP is how the audit log names the caller.
const appOverHTTP = `"principal":"User:app","address":"` + browserAddress + `","listener":"http"`

// wantRead checks that the audit log has the records that a response reveals.
func (r *rightsTest) wantRead(t *testing.T, c routeCase, topic string, got response) {
	t.Helper()
	if c.reads != "" {
		r.awaitAudit(t, []int{1}, fmt.Sprintf(`"event":"read",%s,"action":%q,"resource":"Topic:%s",%s,"result":"ok"}`, appOverHTTP, c.route, topic, c.reads))
	} else if strings.Contains(string(got.body), hiddenValue) {
		t.Errorf("%s returns a record, so it needs an audit event", c.route)
	}
}

func (r *rightsTest) check(t *testing.T, c routeCase) {
	before := r.state(t)
	r.send(t, c, hiddenTopic, r.group).wantError(t, http.StatusUnauthorized, "UNAUTHENTICATED")
	if len(c.needs) > 0 {
		r.wantDenied(t, c, "without rights")
		r.grant(t, "127.0.0.1", c.needs...)
		r.wantDenied(t, c, "with rights for the address of a node")
		r.wantEachRightNeeded(t, c)
	}
	if after := r.state(t); after != before {
		t.Fatalf("denied requests have changed %s to %s", before, after)
	}

	r.grant(t, browserAddress, c.needs...)
	got := r.send(t, c, hiddenTopic, r.group, asApp("hunter2")...)
	r.wantRead(t, c, hiddenTopic, got)
	has := func(text string) bool { return strings.Contains(string(got.body), text) }
	if got.status >= 300 || !has(c.shows) || c.omits && (has(hiddenConfig) || !has(`"bytes":null`)) {
		t.Errorf("with the needed rights: %d %.2000s, want %+v", got.status, got.body, c)
	}
	if c.lists && has(`"total":1,"hidden_`) {
		t.Errorf("nothing is hidden, but the response is %.2000s", got.body)
	}
	if has(`_AUTHORIZATION_FAILED: `) || c.omits && !(has("needs DESCRIBE on the cluster") && has("needs DESCRIBE_CONFIGS on the topic")) {
		t.Errorf("a warning does not name its right: %.2000s", got.body)
	}
	if r.grant(t, browserAddress); len(c.needs) > 0 {
		r.wantDenied(t, c, "after the revocation")
	}
	if after := r.state(t); (after == before) != strings.HasPrefix(c.route, "GET ") {
		t.Errorf("state before: %s, after: %s", before, after)
	}
}

// checkDeletedUser uses a route that has connections to other nodes in the pool.
func (r *rightsTest) checkDeletedUser(t *testing.T) {
	const path = "/v1/topics/" + hiddenTopic + "/records"
	r.grant(t, browserAddress, right{acl.Read, acl.Topic(hiddenTopic)})
	r.do(t, "GET", path, "", asApp("hunter2")...).want(t, http.StatusOK, nil)
	r.setPassword(t, "")
	r.do(t, "GET", path, "", asApp("hunter2")...).wantError(t, http.StatusUnauthorized, "UNAUTHENTICATED")
	r.setPassword(t, "hunter2")
	if got := r.do(t, "GET", path, "", asApp("hunter2")...); !strings.Contains(string(got.body), hiddenValue) {
		t.Errorf("a new user of the same name gets %d %s", got.status, got.body)
	}
	r.grant(t, browserAddress)
}

// checkQueueRoute leaves out each right of a case in turn. A denied creation can leave topics behind,
// so each attempt gets the group that prepare returns.
func (r *rightsTest) checkQueueRoute(t *testing.T, prepare func() string, caseOf func(group string) routeCase) {
	for missing := 0; ; missing++ {
		group := prepare()
		c := caseOf(group)
		if missing == len(c.needs) {
			r.grant(t, browserAddress, c.needs...)
			got := r.send(t, c, hiddenTopic, group, asApp("hunter2")...)
			if got.status >= 300 || !strings.Contains(string(got.body), c.shows) {
				t.Errorf("%s with the needed rights: %d %s, want %s", c.route, got.status, got.body, c.shows)
			}
			r.wantRead(t, c, "dlq."+group, got)
			return
		}

		granted := slices.Delete(slices.Clone(c.needs), missing, missing+1)
		r.grant(t, browserAddress, granted...)
		got := r.send(t, c, hiddenTopic, group, asApp("hunter2")...)
		if got.status != http.StatusForbidden {
			t.Errorf("%s without %v: %d %s", c.route, c.needs[missing], got.status, got.body)
		}
		c.wantNamesRight(t, got, granted)
	}
}

// checkFlowRoutes checks the routes of a share group that need no topic, and returns them.
func (r *rightsTest) checkFlowRoutes(t *testing.T, group string) (routes []string) {
	toPause := []right{{acl.AlterConfigs, acl.Group(group)}}
	for _, c := range []routeCase{
		{route: "POST /v1/groups/{group}/pause", needs: toPause, shows: `"paused":true`},
		{route: "POST /v1/groups/{group}/resume", needs: toPause, shows: `"paused":false`},
		{route: "GET /v1/groups/{group}/holds", needs: []right{{acl.Describe, acl.Group(group)}}, shows: `"holds":[]`},
	} {
		r.checkQueueRoute(t, func() string { return group }, func(string) routeCase { return c })
		routes = append(routes, c.route)
	}
	return routes
}

// checkQueueRoutes returns the routes that it has checked.
func (r *rightsTest) checkQueueRoutes(t *testing.T) []string {
	var group string
	groups := 0
	newGroup := func() string {
		groups++
		group = fmt.Sprint("queue", groups)
		return group
	}

	create := func(g string) routeCase {
		source, letters, retries := acl.Topic(hiddenTopic), acl.Topic("dlq."+g), acl.Topic("retry."+g)
		return routeCase{route: "POST /v1/groups", body: `{"group":"{group}","share":true,"topics":["{topic}"]}`, shows: `"created":true`, needs: []right{
			{acl.Read, acl.Group(g)}, {acl.AlterConfigs, acl.Group(g)}, {acl.Read, source}, {acl.DescribeConfigs, source},
			{acl.Create, letters}, {acl.Write, letters}, {acl.Create, retries}, {acl.Read, retries},
		}}
	}
	r.checkQueueRoute(t, newGroup, create)

	toList := []right{{acl.Describe, acl.Group(group)}, {acl.DescribeConfigs, acl.Group(group)}, {acl.Read, acl.Topic("dlq." + group)}}
	list := routeCase{route: "GET /v1/groups/{group}/dead-letters", needs: toList, shows: `"status":"uncertain"`,
		reads: `"detail":"dead letters of group ` + group + `","records":1,"offsets":"0:0"`}
	retries := acl.Topic("retry." + group)
	retry := routeCase{route: "POST /v1/groups/{group}/retry", body: `{"all":true,"topics":["{topic}"]}`, shows: `"retried":1`,
		needs: append(slices.Clone(toList), right{acl.DescribeConfigs, retries}, right{acl.Write, retries})}

	skip := routeCase{route: "POST /v1/groups/{group}/skip", body: `{"positions":["0:1"]}`, shows: `"skipped":1`,
		needs: append(slices.Clone(toList), right{acl.Write, acl.Topic("dlq." + group)})}

	letter := &kgo.Record{Topic: "dlq." + group, Value: []byte(hiddenValue), Headers: []kgo.RecordHeader{
		{Key: "__dlq.errors.topic", Value: []byte(hiddenTopic)}, {Key: "__dlq.errors.group", Value: []byte(group)}, {Key: "dead-letter-id", Value: []byte("1")},
	}}
	must(t, r.kafka.ProduceSync(testContext(t), letter).FirstErr())
	for _, c := range []routeCase{list, retry} {
		r.checkQueueRoute(t, func() string { return group }, func(string) routeCase { return c })
	}

	second := &kgo.Record{Topic: letter.Topic, Value: letter.Value, Headers: append(letter.Headers[:2:2], kgo.RecordHeader{Key: "dead-letter-id", Value: []byte("2")})}
	must(t, r.kafka.ProduceSync(testContext(t), second).FirstErr())
	r.checkQueueRoute(t, func() string { return group }, func(string) routeCase { return skip })
	return append(r.checkFlowRoutes(t, group), create(group).route, list.route, retry.route, skip.route)
}

func TestEveryRouteObeysACLs(t *testing.T) {
	t.Parallel()
	r, untested := newRightsTest(t), api.Routes()
	t.Run("deleted user", r.checkDeletedUser)
	for _, c := range routeCases(r.group) {
		delete(untested, c.route)
		t.Run(c.route, func(t *testing.T) { r.check(t, c) })
	}
	for _, route := range r.checkQueueRoutes(t) {
		delete(untested, route)
	}
	if len(untested) > 0 {
		t.Errorf("routeCases lacks %q", slices.Sorted(maps.Keys(untested)))
	}
	r.awaitAudit(t, []int{1}, `"event":"login"`, appOverHTTP)
	r.awaitAudit(t, []int{2, 3}, `"event":"denial"`, appOverHTTP, `"action":"Fetch"`)
	r.awaitAudit(t, []int{1, 2, 3}, `"event":"change"`, appOverHTTP, `"action":"DeleteTopics"`, `"result":"ok"`)
}
