package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/base/textfile"
	"github.com/oncemq/oncemq/internal/cli/escape"
	"github.com/oncemq/oncemq/internal/security/scram"
)

// user is a user and the SCRAM mechanisms for which it has a password.
type user struct {
	Name       string   `json:"user"`
	Mechanisms []string `json:"mechanisms"`
	mechanisms []scram.Mechanism
}

func newUser(name string, mechanisms []scram.Mechanism) user {
	u := user{Name: name, mechanisms: slices.Sorted(slices.Values(mechanisms))}
	for _, m := range u.mechanisms {
		u.Mechanisms = append(u.Mechanisms, m.String())
	}
	return u
}

// requestAny sends a request that any broker can serve, with a time limit.
func requestAny[Response kmsg.Response](ctx context.Context, c *connection, req kmsg.Request) (resp Response, err error) {
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()
	response, err := c.Kafka.Request(ctx, req)
	if err != nil {
		if versions, failed := kmsg.NewPtrApiVersionsRequest().RequestWith(ctx, c.Kafka); failed == nil &&
			!slices.ContainsFunc(versions.ApiKeys, func(k kmsg.ApiVersionsResponseApiKey) bool { return k.ApiKey == req.Key() }) {
			return resp, fmt.Errorf("the broker does not support %s: upgrade all nodes, then run `oncemq cluster finalize`", kmsg.NameForKey(req.Key()))
		}
		return resp, adminclient.Simplify(err)
	}
	return response.(Response), nil
}

// codeError returns the error for a response's error code and optional message.
func codeError(code int16, message *string) error {
	if message == nil {
		return kerr.ErrorForCode(code)
	}
	return adminclient.BrokerError(kerr.ErrorForCode(code), *message)
}

// users returns those of names that exist, or all users if there are no names.
func (c *connection) users(ctx context.Context, names ...string) (users []user, err error) {
	req := kmsg.NewPtrDescribeUserSCRAMCredentialsRequest()
	for _, name := range names {
		req.Users = append(req.Users, kmsg.DescribeUserSCRAMCredentialsRequestUser{Name: name})
	}
	resp, err := requestAny[*kmsg.DescribeUserSCRAMCredentialsResponse](ctx, c, req)
	if err == nil {
		err = codeError(resp.ErrorCode, resp.ErrorMessage)
	}
	if err != nil {
		return nil, fmt.Errorf("get users: %w", err)
	}
	for _, r := range resp.Results {
		if r.ErrorCode == kerr.ResourceNotFound.Code {
			continue
		}
		if err := codeError(r.ErrorCode, r.ErrorMessage); err != nil {
			return nil, fmt.Errorf("get user %s: %w", escape.Name(r.User), err)
		}
		var mechanisms []scram.Mechanism
		for _, info := range r.CredentialInfos {
			if m := scram.Mechanism(info.Mechanism); m.Supported() {
				mechanisms = append(mechanisms, m)
			}
		}
		users = append(users, newUser(r.User, mechanisms))
	}
	slices.SortFunc(users, func(a, b user) int { return cmp.Compare(a.Name, b.Name) })
	return users, nil
}

// errPartlyChanged marks the failure of a request that follows a successful one for the same user.
var errPartlyChanged = errors.New("only some mechanisms were changed")

// alterUser sends the changes of one user. Kafka takes only one of them in a request.
func (c *connection) alterUser(ctx context.Context, req kmsg.AlterUserSCRAMCredentialsRequest) error {
	resp, err := requestAny[*kmsg.AlterUserSCRAMCredentialsResponse](ctx, c, &req)
	switch {
	case err != nil:
		return adminclient.RetriesExhaustedError{Last: err}
	case len(resp.Results) == 0:
		return errors.New("the response has no result")
	case resp.Results[0].ErrorCode != kerr.DuplicateResource.Code || len(req.Upsertions)+len(req.Deletions) < 2:
		return codeError(resp.Results[0].ErrorCode, resp.Results[0].ErrorMessage)
	}
	rest := req
	if len(req.Upsertions) > 0 {
		req.Upsertions, rest.Upsertions, req.Deletions = req.Upsertions[:1], req.Upsertions[1:], nil
	} else {
		req.Deletions, rest.Deletions = req.Deletions[:1], req.Deletions[1:]
	}
	if err := c.alterUser(ctx, req); err != nil {
		return err
	}
	if err := c.alterUser(ctx, rest); err != nil {
		return adminclient.RetriesExhaustedError{Last: fmt.Errorf("%w: %w", errPartlyChanged, err)}
	}
	return nil
}

// ListUsers prints the users that have a password.
func ListUsers(ctx context.Context, env Env, brokers Brokers, asJSON bool) error {
	return administer(ctx, env, brokers, func(ctx context.Context, env Env, c *connection) error {
		users, err := c.users(ctx)
		switch {
		case err != nil:
			return err
		case asJSON:
			return PrintJSON(env.Out, users...)
		case len(users) == 0:
			env.reporter().printf("no users; create one with `oncemq user create NAME`")
			return nil
		}
		t := newTable("USER", "MECHANISMS")
		for _, u := range users {
			t.add(u.Name, strings.Join(u.Mechanisms, ","))
		}
		return t.print(env.Out)
	})
}

// PasswordOptions configures CreateUser and ChangePassword.
type PasswordOptions struct {
	Brokers  Brokers
	User     string
	Password secret.Value
	Entropy  io.Reader // for the salts
	JSON     bool
}

// set stores a credential for each mechanism. The password itself is not sent.
func (o PasswordOptions) set(ctx context.Context, c *connection, mechanisms []scram.Mechanism) error {
	var req kmsg.AlterUserSCRAMCredentialsRequest
	for _, m := range mechanisms {
		salt := make([]byte, scram.SaltBytes)
		if _, err := io.ReadFull(o.Entropy, salt); err != nil {
			return err
		}
		req.Upsertions = append(req.Upsertions, kmsg.AlterUserSCRAMCredentialsRequestUpsertion{
			Name: o.User, Mechanism: int8(m), Iterations: scram.DefaultIterations, Salt: salt,
			SaltedPassword: m.SaltPassword(o.Password, salt, scram.DefaultIterations),
		})
	}
	return c.alterUser(ctx, req)
}

// CreateUserOptions configures CreateUser.
type CreateUserOptions struct {
	PasswordOptions
	Mechanisms  []scram.Mechanism
	IfNotExists bool
	// SaveProfile, if not nil, is called before the user is created, so that a generated password
	// cannot be lost. undo is called if the user was certainly not created.
	SaveProfile func() (path string, undo func() error, err error)
}

// CreateUser creates a user. Kafka's API cannot make that conditional, so the later of two
// concurrent calls sets the password.
func CreateUser(ctx context.Context, env Env, o CreateUserOptions) error {
	return administer(ctx, env, o.Brokers, o.run)
}

func (o CreateUserOptions) run(ctx context.Context, env Env, c *connection) error {
	var result struct {
		user
		Created bool   `json:"created"`
		Profile string `json:"profile_path,omitempty"`
	}
	name := escape.Name(o.User)
	text := "user " + name + " already exists"
	switch existing, err := c.users(ctx, o.User); {
	case err != nil:
		return err
	case len(existing) > 0 && !o.IfNotExists:
		return fmt.Errorf("%s: change its password with `oncemq user password %s`", text, textfile.ShellWord(o.User))
	case len(existing) > 0:
		result.user = existing[0]
	default:
		if result.Profile, err = o.create(ctx, c); err != nil {
			return err
		}
		result.user, result.Created, text = newUser(o.User, o.Mechanisms), true, "created user "+name
	}
	// A certificate is an identity: on a listener without SASL, its holder would act as the caller.
	if own := o.Brokers.Security; result.Profile != "" && own != nil && own.HasCertificate() {
		env.reporter().printf("warning: the new profile does not get your client certificate, which identifies you: "+
			"if the listener requires one, issue one for %s and add ssl.certificate.location and ssl.key.location to %s", name, result.Profile)
	}
	if o.JSON {
		return PrintJSON(env.Out, result)
	}
	if result.Profile != "" {
		text += "; its password is in the profile " + result.Profile
	}
	return escape.Linef(env.Out, "%s", text)
}

func (o CreateUserOptions) create(ctx context.Context, c *connection) (profilePath string, err error) {
	undo := func() error { return nil }
	if o.SaveProfile != nil {
		if profilePath, undo, err = o.SaveProfile(); err != nil {
			return "", err
		}
	}
	var failed adminclient.Failures
	err = o.set(ctx, c, o.Mechanisms)
	failed.AddChange(err, "user "+escape.Name(o.User), "created")
	if err != nil && !adminclient.OutcomeUnknown(err) {
		failed.AddError(undo())
	}
	return profilePath, failed.Err()
}

// ChangePassword sets the password of an existing user, for all of its mechanisms.
func ChangePassword(ctx context.Context, env Env, o PasswordOptions) error {
	return administer(ctx, env, o.Brokers, func(ctx context.Context, env Env, c *connection) error {
		existing, err := c.users(ctx, o.User)
		if err != nil {
			return err
		}
		if len(existing) == 0 {
			return fmt.Errorf("user %s does not exist (see `oncemq user list`)", escape.Name(o.User))
		}
		var failed adminclient.Failures
		failed.AddChange(o.set(ctx, c, existing[0].mechanisms), "the password", "changed")
		if failed.Err() != nil {
			return failed.Err()
		}
		if o.Brokers.loggedInAs(o.User) {
			env.reporter().printf("this connection logs in as %s: put the new password in its profile or properties file", escape.Name(o.User))
		}
		if o.JSON {
			return PrintJSON(env.Out, existing[0])
		}
		return escape.Linef(env.Out, "changed the password of user %s", escape.Name(o.User))
	})
}

func (b Brokers) loggedInAs(name string) bool { return b.Security != nil && b.Security.User == name }

// DeleteUsersOptions configures DeleteUsers.
type DeleteUsersOptions struct {
	Brokers  Brokers
	Names    []string // without duplicates
	IfExists bool     // a missing user is not an error
	Yes      bool     // skip the confirmation prompt
	JSON     bool
}

// DeleteUsers deletes users and prints the result for each. A failure does not stop the other
// deletions and is returned at the end.
func DeleteUsers(ctx context.Context, env Env, o DeleteUsersOptions) error {
	return administer(ctx, env, o.Brokers, o.run)
}

func (o DeleteUsersOptions) run(ctx context.Context, env Env, c *connection) error {
	existing, err := c.users(ctx, o.Names...)
	if err != nil {
		return err
	}
	// Deleting a user closes its connections, so the caller's own comes last.
	names := slices.Clone(o.Names)
	own := slices.IndexFunc(names, o.Brokers.loggedInAs)
	if own >= 0 {
		names = append(slices.Delete(names, own, own+1), o.Names[own])
	}
	switch question := "Delete " + strings.Join(names, ", ") + " and close their connections?"; {
	case o.Yes || len(existing) == 0:
	case own >= 0:
		err = env.confirmAlways(ctx, "this connection logs in as "+escape.Name(o.Names[own])+
			": unless another user may alter the cluster, nobody can manage users and ACLs afterwards", question)
	default:
		err = env.confirm(ctx, question)
	}
	if err != nil {
		return err
	}
	list := make([]deletion, len(names))
	for i, name := range names {
		list[i].User = name
		if at := slices.IndexFunc(existing, func(u user) bool { return u.Name == name }); at >= 0 {
			var req kmsg.AlterUserSCRAMCredentialsRequest
			for _, m := range existing[at].mechanisms {
				req.Deletions = append(req.Deletions, kmsg.AlterUserSCRAMCredentialsRequestDeletion{Name: name, Mechanism: int8(m)})
			}
			list[i].err = c.alterUser(ctx, req)
			list[i].Deleted = list[i].err == nil
		} else if !o.IfExists {
			list[i].err = errors.New("it does not exist")
		}
	}
	if own < 0 {
		c.warnOfRemainingACLs(ctx, env, list)
	}
	return printDeleted(env, list, o.JSON)
}

// warnOfRemainingACLs names the deleted users whose rights a new user of that name would inherit.
func (c *connection) warnOfRemainingACLs(ctx context.Context, env Env, list []deletion) {
	all, _ := c.acls(ctx) // a broker may have no authorizer
	for _, d := range list {
		if principal := userPrefix + d.User; d.Deleted && slices.ContainsFunc(all, func(a aclBinding) bool { return a.Principal == principal }) {
			env.reporter().printf("warning: a new user %s would inherit the ACLs of the deleted one; remove them with `oncemq acl delete %s`",
				escape.Name(d.User), textfile.ShellWord(principal))
		}
	}
}

// UserNames is like TopicNames, for users.
func UserNames(ctx context.Context, brokers Brokers) []string {
	return fetchCompletions(ctx, brokers, func(ctx context.Context, admin *kadm.Client) (names []string) {
		described, _ := admin.DescribeUserSCRAMs(ctx)
		for _, u := range described.Sorted() {
			names = append(names, u.User)
		}
		return names
	})
}
