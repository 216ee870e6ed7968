package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/scram"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// userRowBytes is an upper bound on a user in a response, without its name and a variable message.
const userRowBytes = 96

// DescribeUserScramCredentials handles DescribeUserScramCredentials v0 (KIP-554). A request without
// users describes all. It returns only mechanisms and iterations.
func (h *Handler) DescribeUserScramCredentials(c *request.Call, req *kmsg.DescribeUserSCRAMCredentialsRequest) error {
	resp := kmsg.NewPtrDescribeUserSCRAMCredentialsResponse()
	if err := h.Node.Refresh(c.Ctx); err != nil {
		code, text := h.changeFailure(err, "try again")
		resp.ErrorCode, resp.ErrorMessage = int16(code), &text
		return c.Reply(userRowBytes+len(text), func() kmsg.Response { return resp })
	}
	users := h.Node.Topics().Users()
	var names []string
	asked := make(map[string]int, len(req.Users))
	for _, u := range req.Users {
		asked[u.Name]++
		if asked[u.Name] == 1 {
			names = append(names, u.Name)
		}
	}
	if len(names) == 0 {
		for _, u := range users.All() {
			names = append(names, u.Name)
		}
	}
	size := userRowBytes
	for _, name := range names {
		size += userRowBytes + len(name)
	}
	return request.ReplyRows(c, size, resp, &resp.Results, len(names), func(i int) kmsg.DescribeUserSCRAMCredentialsResponseResult {
		row := kmsg.DescribeUserSCRAMCredentialsResponseResult{User: names[i]}
		switch user := users.ByName(row.User); {
		case asked[row.User] > 1:
			row.ErrorCode, row.ErrorMessage = int16(errcode.DuplicateResource), new("user is named twice in the request")
		case user == nil:
			row.ErrorCode, row.ErrorMessage = int16(errcode.ResourceNotFound), new("user does not exist")
		default:
			for _, credential := range user.Credentials {
				row.CredentialInfos = append(row.CredentialInfos, kmsg.DescribeUserSCRAMCredentialsResponseResultCredentialInfo{
					Mechanism: int8(credential.Mechanism), Iterations: credential.Iterations,
				})
			}
		}
		return row
	})
}

// userChange is what one request changes of one user, and its result.
type userChange struct {
	name       string
	mechanisms []scram.Mechanism // all that the request names
	deletions  []scram.Mechanism
	upsertions []*kmsg.AlterUserSCRAMCredentialsRequestUpsertion
	code       errcode.Code
	text       string
}

// AlterUserScramCredentials handles AlterUserScramCredentials v0 (KIP-554). The changes of one user
// take effect together or not at all. Unlike Kafka with KRaft, it accepts a change for each of a
// user's mechanisms in one request.
func (h *Handler) AlterUserScramCredentials(c *request.Call, req *kmsg.AlterUserSCRAMCredentialsRequest) error {
	changes := userChanges(req)
	ctx, cancel := h.ChangeContext(c, 0)
	defer cancel()
	// The dispatch table cannot reject this request, whose response has rows for two of its arrays.
	guard := c.Guard(ctx)
	if code := guard.ClusterCode(acl.Alter); code != errcode.None {
		for _, u := range changes {
			u.code, u.text = code, clusterDenial(code, acl.Alter)
		}
	}
	request.Parallel(len(changes), func(i int) {
		if u := changes[i]; u.code == errcode.None {
			if err := h.alterUser(ctx, u); err != nil {
				u.code, u.text = h.changeFailure(err, "the change may still take effect")
			}
		}
	})
	size := userRowBytes
	for _, u := range changes {
		size += userRowBytes + len(u.name) + len(u.text)
	}
	resp := kmsg.NewPtrAlterUserSCRAMCredentialsResponse()
	return request.ReplyRows(c, size, resp, &resp.Results, len(changes), func(i int) kmsg.AlterUserSCRAMCredentialsResponseResult {
		u := changes[i]
		return kmsg.AlterUserSCRAMCredentialsResponseResult{User: u.name, ErrorCode: int16(u.code), ErrorMessage: errorMessage(u.code, u.text)}
	})
}

// userChanges validates a request, and groups it by user in the order of first mention.
func userChanges(req *kmsg.AlterUserSCRAMCredentialsRequest) []*userChange {
	var changes []*userChange
	byName := make(map[string]*userChange)
	of := func(name string) *userChange {
		if byName[name] == nil {
			byName[name] = &userChange{name: name}
			changes = append(changes, byName[name])
		}
		return byName[name]
	}
	for _, d := range req.Deletions {
		if u, m := of(d.Name), scram.Mechanism(d.Mechanism); u.add(m) {
			u.deletions = append(u.deletions, m)
		}
	}
	for i := range req.Upsertions {
		up := &req.Upsertions[i]
		switch u, m := of(up.Name), scram.Mechanism(up.Mechanism); {
		case !u.add(m):
		case len(up.SaltedPassword) != m.Size():
			u.code, u.text = errcode.UnacceptableCredential, fmt.Sprintf("salted password of %s must have %d bytes", m, m.Size())
		default:
			u.upsertions = append(u.upsertions, up)
		}
	}
	return changes
}

// add records that a mechanism changes, and reports whether the user's changes are still valid.
func (u *userChange) add(m scram.Mechanism) bool {
	switch err := security.CheckUserName(u.name); {
	case u.code != errcode.None:
	case err != nil:
		u.code, u.text = errcode.UnacceptableCredential, err.Error()
	case !m.Supported():
		u.code, u.text = errcode.UnsupportedSaslMechanism, "unknown SCRAM mechanism"
	case slices.Contains(u.mechanisms, m):
		u.code, u.text = errcode.DuplicateResource, "credential is changed twice in the request"
	default:
		u.mechanisms = append(u.mechanisms, m)
	}
	return u.code == errcode.None
}

func (h *Handler) alterUser(ctx context.Context, u *userChange) error {
	command, err := metadata.NewAlterUser(u.name, h.Config.Random)
	if err != nil {
		return err
	}
	command.Delete = u.deletions
	for _, up := range u.upsertions {
		credential := scram.NewCredential(scram.Mechanism(up.Mechanism), up.SaltedPassword, up.Salt, up.Iterations)
		if err := credential.Check(); err != nil { // keeps a huge salt out of the log
			return fmt.Errorf("%w: %s", metadata.ErrInvalidCredential, err.Error())
		}
		command.Set = append(command.Set, credential)
	}
	return h.Node.Execute(ctx, command)
}
