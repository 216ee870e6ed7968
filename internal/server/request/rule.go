package request

import (
	"errors"

	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// Rule says what the ACLs must allow for the requests of one API.
type Rule struct {
	// Open means that the API needs no ACL.
	Open bool
	// Cluster is needed on the cluster, and Group on the consumer group that is the request's first
	// field. Without it, Call.Decode rejects the whole request, and the handler does not run.
	Cluster, Group acl.Operation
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
	if restricts := r.Cluster|r.Group|r.Topics|r.Groups != 0 || r.Custom; restricts == r.Open {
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

// authorize applies Rule.Cluster and Rule.Group to a well-formed Body. It returns the code with which
// to reject the request, if any.
func (c *Call) authorize() errcode.Code {
	if c.Rule.Cluster|c.Rule.Group == 0 {
		return errcode.None
	}
	g := c.Guard(c.Ctx)
	if g.mode() == acl.Off && !c.Rule.Changes {
		return errcode.None
	}
	if c.Rule.Cluster != 0 {
		return g.ClusterCode(c.Rule.Cluster)
	}
	group := acl.Group(c.Prefix.FirstString(c.Body))
	c.change.subject = group
	if g.Authorize(c.Rule.Group, group) {
		return errcode.None
	}
	return g.DenialCode(errcode.GroupAuthorizationFailed, errcode.NotCoordinator)
}

// Access returns the call's session and rule.
func (c *Call) Access() Access { return Access{c.Session, c.Prefix.Key.String(), c.Rule} }

// reject responds to the undecoded request with one code, in size bytes.
func (c *Call) reject(size int, code errcode.Code) error {
	if err := c.beginReply(size+responseHeaderSize, 0); err != nil {
		return err
	}
	c.Env.Metrics.CountError(c.Prefix.Key, int16(code))
	c.Out = c.Prefix.AppendRejection(c.Out, c.Body, int16(code))
	c.endReply()
	return nil
}
