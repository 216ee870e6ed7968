package request

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// Rule says what the ACLs must allow for the requests of one API.
type Rule struct {
	// Open means that the API needs no ACL.
	Open bool
	// Cluster is needed on the cluster, and Group or TransactionalID on the consumer group or
	// transactional ID that is the request's first field. Without it, Call.Decode rejects the whole
	// request, and the handler does not run.
	Cluster, Group, TransactionalID acl.Operation
	// Topics is needed on each topic, which TopicResolver ensures, and Groups on each consumer group.
	// With Cluster and no Topics, the request may use all topics.
	Topics, Groups acl.Operation
	// OrCluster, if allowed on the cluster, stands in for Topics and Groups.
	OrCluster acl.Operation
	// Custom means that the handler asks a Guard itself, because the fields above cannot express
	// what it needs.
	Custom bool
	// Changes means that the API is administrative. It is allowed only on confirmed metadata, and its
	// results go to the audit log.
	Changes bool
}

// Check returns an error unless the rule either is open or restricts something.
func (r Rule) Check() error {
	if restricts := r.Cluster|r.Group|r.TransactionalID|r.Topics|r.Groups != 0 || r.Custom; restricts == r.Open {
		return errors.New("rule must be either open or restricted")
	}
	return nil
}

// Access is who sends a request, and the rule of its API.
type Access struct {
	Session *Session
	// Action names the API in logs and metrics, so it must not come from a client.
	Action string
	Rule   Rule
}

// authorize applies Rule.Cluster, Rule.Group and Rule.TransactionalID to a well-formed Body. It
// returns the code with which to reject the request, if any, and the message of a denial.
func (c *Call) authorize() (code errcode.Code, message string) {
	if c.Rule.Cluster|c.Rule.Group|c.Rule.TransactionalID == 0 {
		return errcode.None, ""
	}
	g := c.Guard(c.Ctx)
	switch {
	case g.mode() == acl.Off && !c.Rule.Changes:
	case c.Rule.Cluster != 0:
		code = g.ClusterCode(c.Rule.Cluster)
	case c.Rule.TransactionalID != 0:
		code = g.TransactionalIDCode(c.Rule.TransactionalID, c.Prefix.FirstString(c.Body))
	default:
		c.change.subject = acl.Group(c.Prefix.FirstString(c.Body))
		if !g.Authorize(c.Rule.Group, c.change.subject) {
			code = g.DenialCode(errcode.GroupAuthorizationFailed, errcode.NotCoordinator)
		}
	}
	if code == errcode.None || g.Unconfirmed {
		return code, ""
	}
	return code, g.DenialMessage()
}

// Access returns the call's session and rule.
func (c *Call) Access() Access { return Access{c.Session, c.Prefix.Key.String(), c.Rule} }

// reject responds to the undecoded request with one code, in size bytes.
func (c *Call) reject(size int, code errcode.Code, message string) error {
	if err := c.beginReply(size+responseHeaderSize, 0); err != nil {
		return err
	}
	c.Env.Metrics.CountError(c.Prefix.Key, int16(code))
	c.Out = c.Prefix.AppendRejection(c.Out, c.Body, int16(code), message)
	c.endReply()
	return nil
}

// Guard applies the ACLs to one request. It is not safe for concurrent use.
//
// Clients treat a denial as final, and the ACL that prevents it may just have been created through
// another node. So before its first denial a Guard confirms that the metadata is current. It also
// does so before it allows a change.
type Guard struct {
	env    *Env
	access Access
	Ctx    context.Context
	View   *metadata.View
	// refreshed means that a confirmation was attempted. Unconfirmed means that it failed, so a
	// topic that is not found may exist, and an operation that is denied may be allowed.
	refreshed, Unconfirmed bool
	recorded               int // audit events of denials
	remembered             int // calls of rememberDenial
	// The latest operation that was not authorized, and the type of its resource.
	deniedOp   acl.Operation
	deniedType acl.ResourceType
}

// Guard returns a guard on the current metadata. ctx limits its wait for a confirmation.
func (e *Env) Guard(ctx context.Context, a Access) Guard {
	return Guard{env: e, access: a, Ctx: ctx, View: e.Node.Topics()}
}

// Guard is Env.Guard for the call.
func (c *Call) Guard(ctx context.Context) Guard { return c.Env.Guard(ctx, c.Access()) }

// Confirm confirms the metadata and updates View, unless this request has already tried that.
func (g *Guard) Confirm() { g.refresh() }

// HasTransactions is View.HasTransactions, and confirms the metadata before it returns false:
// transactions may just have been enabled through another node. The caller must then respond with
// DenialCode.
func (g *Guard) HasTransactions() bool {
	if !g.View.HasTransactions() {
		g.refresh()
	}
	return g.View.HasTransactions()
}

// refresh updates the view, at most once, and reports whether this call did so.
func (g *Guard) refresh() bool {
	if g.refreshed {
		return false
	}
	g.refreshed = true
	g.Unconfirmed = g.env.Node.Refresh(g.Ctx) != nil
	g.View = g.env.Node.Topics()
	return true
}

func (g *Guard) mode() acl.Mode { return g.View.ACLMode() }

// Client returns who sends the request.
func (g *Guard) Client() acl.Client { return g.access.Session.Client() }

// SuperUser reports whether the client is the first admin, or in this node's super.users.
func (g *Guard) SuperUser() bool {
	p := g.access.Session.Principal
	return p != "" && (p == g.View.FirstAdmin() || slices.Contains(g.env.Config.SuperUsers, p))
}

// Unrestricted reports whether the client needs no ACLs at present.
func (g *Guard) Unrestricted() bool { return g.mode() != acl.Enforce || g.SuperUser() }

// Policy is all in the metadata that a Guard's decisions depend on. Equal policies decide alike.
type Policy struct {
	enforced      bool
	acls          *acl.Set
	admin         security.Principal
	conflictTopic bool // the internal topic exists
}

// Policy returns the policy of the guard's view, which is zero unless ACLs are enforced.
func (g *Guard) Policy() Policy {
	if g.mode() != acl.Enforce {
		return Policy{}
	}
	return Policy{true, g.View.ACLs(), g.View.FirstAdmin(), g.View.ConflictsTopic() != nil}
}

// need is an operation on a resource.
type need struct {
	op       acl.Operation // zero: only a super user will do
	resource acl.Resource
	// orCluster on the cluster will do as well, unless it is zero.
	orCluster acl.Operation
	// orAnyTopic on any topic will do as well, unless it is zero.
	orAnyTopic acl.Operation
}

// met reports whether the client has what it needs, in whatever mode.
func (g *Guard) met(n *need) bool {
	if g.SuperUser() {
		return true
	}
	acls, who := g.View.ACLs(), g.Client()
	return who.Principal != "" && !g.isConflictTopic(n.resource) && (acls.Allowed(who, n.resource).Has(n.op) ||
		n.orCluster != 0 && acls.Allowed(who, acl.Cluster).Has(n.orCluster) ||
		n.orAnyTopic != 0 && acls.AllowsAny(who, n.orAnyTopic, acl.TopicType))
}

// isConflictTopic reports whether r is the internal topic that mixes the records of all topics, on
// which no ACL grants anything.
func (g *Guard) isConflictTopic(r acl.Resource) bool {
	return r == acl.Topic(metadata.ConflictsTopic) && g.View.ConflictsTopic() != nil
}

// passes reports, without waiting or recording, whether the view lets the client proceed.
func (g *Guard) passes(n need) bool { return g.mode() != acl.Enforce || g.met(&n) }

// decide reports whether the client may proceed, and records a denial.
func (g *Guard) decide(n need) bool {
	if g.permits(n) {
		return true
	}
	g.deniedOp, g.deniedType = n.op, n.resource.Type
	if g.isConflictTopic(n.resource) {
		g.deniedOp = SuperUsersOnly
	}
	return false
}

// DenialMessage names the right that the latest denied operation needs.
func (g *Guard) DenialMessage() string { return DenialMessage(g.deniedOp, g.deniedType) }

// DenialMessage names a missing right. It leaves out the resource's name, which the client either
// has sent or, as with a topic ID, may not learn.
func DenialMessage(op acl.Operation, of acl.ResourceType) string {
	if op == SuperUsersOnly {
		return wire.NeedsSuperUser
	}
	return wire.Needs(kmsg.ACLOperation(op), kmsg.ACLResourceType(of))
}

func (g *Guard) permits(n need) bool {
	if g.access.Rule.Changes && g.passes(n) && !g.confirmChange() {
		return false
	}
	if g.mode() == acl.Off || g.met(&n) {
		return true
	}
	if g.mode() == acl.Enforce && !g.refreshed {
		g.env.denials.pace(g.Ctx, g.env.Now())
		g.refresh()
		return g.permits(n)
	}
	if !g.Unconfirmed {
		g.recordDenial(&n)
	}
	return g.mode() != acl.Enforce
}

// confirmChange confirms the metadata, unless nothing in it restricts the client. It reports whether
// that succeeded and the client's user still exists. A change waits for the metadata leader, so one
// that a stale node allowed would let a client take back the rights that it has lost.
func (g *Guard) confirmChange() bool {
	revoked := g.access.Session.Revoked
	if revoked == nil && !g.View.HasACLMode() {
		return true
	}
	g.refresh()
	return !g.Unconfirmed && (revoked == nil || !revoked(g.View.Users()))
}

// Authorize reports whether the client may perform an operation that it has asked for. Before it
// returns false it may wait for the metadata, and the caller must then respond with DenialCode.
func (g *Guard) Authorize(op acl.Operation, r acl.Resource) bool {
	return g.decide(need{op: op, resource: r})
}

// AuthorizeTopic is Authorize for the rule's operation on a topic.
func (g *Guard) AuthorizeTopic(name string) bool {
	r := &g.access.Rule
	return r.Topics == 0 && r.Cluster != 0 || g.decide(need{op: r.Topics, resource: acl.Topic(name), orCluster: r.OrCluster})
}

// AuthorizeGroup is Authorize for the rule's operation on a consumer group.
func (g *Guard) AuthorizeGroup(id string) bool {
	return g.decide(need{op: g.access.Rule.Groups, resource: acl.Group(id), orCluster: g.access.Rule.OrCluster})
}

// AuthorizeEither is like Authorize, but also accepts the operation orCluster on the cluster.
func (g *Guard) AuthorizeEither(op acl.Operation, r acl.Resource, orCluster acl.Operation) bool {
	return g.decide(need{op: op, resource: r, orCluster: orCluster})
}

// AuthorizeProducerID is Authorize for IDEMPOTENT_WRITE on the cluster or WRITE on any topic
// (KIP-679).
func (g *Guard) AuthorizeProducerID() bool {
	return g.decide(need{op: acl.IdempotentWrite, resource: acl.Cluster, orAnyTopic: acl.Write})
}

// SuperUsersOnly is the operation on the cluster that no ACL allows.
const SuperUsersOnly acl.Operation = 0

// ClusterCode authorizes an operation on the cluster, and returns the code of the response.
func (g *Guard) ClusterCode(op acl.Operation) errcode.Code {
	if g.Authorize(op, acl.Cluster) {
		return errcode.None
	}
	return g.DenialCode(errcode.ClusterAuthorizationFailed, errcode.RequestTimedOut)
}

// TransactionalIDCode authorizes an operation on a transactional ID, and returns the code of a
// coordinator's response.
func (g *Guard) TransactionalIDCode(op acl.Operation, id string) errcode.Code {
	if g.Authorize(op, acl.TransactionalID(id)) {
		return errcode.None
	}
	return g.DenialCode(errcode.TransactionalIDNotAllowed, errcode.CoordinatorNotAvailable)
}

// DenialCode returns the code for an operation that was not authorized: denied if that is certain,
// else retriable.
func (g *Guard) DenialCode(denied, retriable errcode.Code) errcode.Code {
	if g.Unconfirmed {
		return retriable
	}
	return denied
}

// Allows is like Authorize for something that the client has not asked for by name, such as a row
// of a listing. It neither waits nor records.
func (g *Guard) Allows(op acl.Operation, r acl.Resource) bool {
	return g.passes(need{op: op, resource: r})
}

// AllowsAnyTopic is like Allows for an operation on at least one topic.
func (g *Guard) AllowsAnyTopic(op acl.Operation) bool {
	return g.passes(need{resource: acl.Cluster, orAnyTopic: op})
}

// ListsTopic is Allows for the rule's operation on a topic.
func (g *Guard) ListsTopic(name string) bool {
	return g.passes(need{op: g.access.Rule.Topics, resource: acl.Topic(name), orCluster: g.access.Rule.OrCluster})
}

// TopicFilter returns ListsTopic as a function that any goroutine may call, also after the request
// has ended. It keeps deciding by the guard's current view, and is nil if that allows all topics.
func (g *Guard) TopicFilter() func(name string) bool {
	if g.Unrestricted() {
		return nil
	}
	detached := Guard{env: g.env, access: g.access, View: g.View}
	return detached.ListsTopic
}

// ListsGroup is Allows for the rule's operation on a consumer group.
func (g *Guard) ListsGroup(id string) bool {
	return g.passes(need{op: g.access.Rule.Groups, resource: acl.Group(id), orCluster: g.access.Rule.OrCluster})
}

// Operations returns the authorized operations on a resource (KIP-430), one bit each. As in Kafka,
// a client that may not describe the cluster learns none of the cluster's.
func (g *Guard) Operations(r acl.Resource) int32 {
	ops := r.Type.Operations()
	if g.mode() == acl.Enforce && !g.SuperUser() {
		if g.isConflictTopic(r) {
			return 0
		}
		ops &= g.View.ACLs().Allowed(g.Client(), r)
	}
	if r == acl.Cluster && !ops.Has(acl.Describe) {
		return 0
	}
	return int32(ops)
}

// Errors of AuthorizeCluster and AuthorizeDeadLetters.
var (
	ErrDenied = errors.New("not authorized")
	// ErrUnconfirmed means that the node's ACLs deny the operation but may be stale.
	ErrUnconfirmed = errors.New("the node cannot confirm its ACLs at the moment")
)

// AuthorizeCluster authorizes an operation on the cluster that does not come from a Kafka request.
// action is as in Access. It waits for at most about 2 s, and fails with ErrDenied or ErrUnconfirmed.
func (e *Env) AuthorizeCluster(ctx context.Context, s *Session, action string, op acl.Operation) error {
	switch g := e.Guard(ctx, Access{Session: s, Action: action}); {
	case g.Authorize(op, acl.Cluster):
		return nil
	case g.Unconfirmed:
		return ErrUnconfirmed
	default:
		return ErrDenied
	}
}
