package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/escape"
)

// aclsPerRequest limits the ACLs that one request creates or deletes.
const aclsPerRequest = 500

// ACLOptions configures CreateACLs, ListACLs and DeleteACLs.
type ACLOptions struct {
	Brokers   Brokers
	Selection ACLSelection
	IfExists  bool // it is no error if DeleteACLs finds nothing
	Yes       bool // skip the confirmation prompt
	JSON      bool
}

// acls returns all ACLs, sorted.
func (c *connection) acls(ctx context.Context) (all []aclBinding, err error) {
	resp, err := requestAny[*kmsg.DescribeACLsResponse](ctx, c, &kmsg.DescribeACLsRequest{
		ResourceType: kmsg.ACLResourceTypeAny, ResourcePatternType: kmsg.ACLResourcePatternTypeAny,
		Operation: kmsg.ACLOperationAny, PermissionType: kmsg.ACLPermissionTypeAny,
	})
	if err == nil {
		err = codeError(resp.ErrorCode, resp.ErrorMessage)
	}
	if err != nil {
		return nil, fmt.Errorf("get ACLs: %w", err)
	}
	for _, r := range resp.Resources {
		for _, a := range r.ACLs {
			all = append(all, aclBinding{a.Principal, a.PermissionType, a.Operation, aclResource{r.ResourceType, r.ResourcePatternType, r.ResourceName}, a.Host})
		}
	}
	slices.SortFunc(all, compareBindings)
	return all, nil
}

// ListACLs prints the ACLs that apply to the selection.
func ListACLs(ctx context.Context, env Env, o ACLOptions) error {
	return administer(ctx, env, o.Brokers, func(ctx context.Context, env Env, c *connection) error {
		all, err := c.acls(ctx)
		if err != nil {
			return err
		}
		defer warnUnlessEnforced(ctx, env, c)
		list := slices.DeleteFunc(all, func(a aclBinding) bool { return !o.Selection.matches(a, true) })
		switch {
		case o.JSON:
			return PrintJSON(env.Out, list...)
		case len(list) == 0:
			env.reporter().printf("no ACLs match")
			return nil
		}
		t := newTable("PRINCIPAL", "PERMISSION", "OPERATION", "RESOURCE", "PATTERN", "NAME", "HOST")
		for _, a := range list {
			t.add(a.Principal, a.Permission, a.Operation, a.Type, a.Pattern, a.Name, a.Host)
		}
		return t.print(env.Out)
	})
}

// CreateACLs creates the ACLs of a selection that has passed CheckNew. One that exists is no error.
func CreateACLs(ctx context.Context, env Env, o ACLOptions) error {
	return administer(ctx, env, o.Brokers, func(ctx context.Context, env Env, c *connection) error {
		list := o.Selection.bindings()
		if !o.Yes && slices.ContainsFunc(list, o.Brokers.locksOut) {
			const consequences = "unless you are a super user, this takes away your own right to change ACLs"
			if err := env.confirmAlways(ctx, consequences, "Create the ACLs?"); err != nil {
				return err
			}
		}
		// CreateAcls does not say which ACLs are new. Those that exist are sent too, because this list
		// may be stale. If the caller may not read it, all count as new.
		existing, _ := c.acls(ctx)
		if ctx.Err() != nil {
			return ErrInterrupted
		}
		report := func(a aclBinding) error {
			if _, found := slices.BinarySearchFunc(existing, a, compareBindings); found && !o.JSON {
				return escape.Linef(env.Out, "ACL already exists: %v", a)
			}
			return o.printChanged(env, a, "created")
		}
		if err := changeACLs(ctx, list, "created", c.createACLs, report); err != nil {
			return err
		}
		if s := o.Selection; s.consume && s.permission == kmsg.ACLPermissionTypeAllow && !s.has(kmsg.ACLResourceTypeGroup) {
			env.reporter().printf("to join a consumer group, the user also needs --consume with --group or --group-prefix")
		}
		warnUnlessEnforced(ctx, env, c)
		return nil
	})
}

// locksOut reports whether an ACL denies the caller the right to change ACLs.
func (b Brokers) locksOut(a aclBinding) bool {
	name := strings.TrimPrefix(a.Principal, userPrefix)
	return a.Permission == kmsg.ACLPermissionTypeDeny && a.Type == kmsg.ACLResourceTypeCluster && (name == wildcard || b.loggedInAs(name)) &&
		(a.Operation == kmsg.ACLOperationAlter || a.Operation == kmsg.ACLOperationAll)
}

// DeleteACLs deletes the ACLs that are exactly as selected. It names each one in its requests, so it
// deletes none that the user has not been shown.
func DeleteACLs(ctx context.Context, env Env, o ACLOptions) error {
	return administer(ctx, env, o.Brokers, func(ctx context.Context, env Env, c *connection) error {
		all, err := c.acls(ctx)
		if err != nil {
			return err
		}
		list := slices.DeleteFunc(all, func(a aclBinding) bool { return !o.Selection.matches(a, false) })
		switch {
		case len(list) == 0 && o.IfExists:
			return nil
		case len(list) == 0:
			return errors.New("no ACL matches exactly; `oncemq acl list` also shows those with a prefix or wildcard")
		case !o.Yes:
			n := env.reporter()
			for _, a := range list {
				n.printf("to delete: %v", a)
			}
			if err := env.confirmAlways(ctx, "the change applies at once, also to open connections", "Delete these ACLs?"); err != nil {
				return err
			}
		}
		return changeACLs(ctx, list, "deleted", c.deleteACLs, func(a aclBinding) error { return o.printChanged(env, a, "deleted") })
	})
}

// printChanged prints an ACL that was changed. done is a past participle.
func (o ACLOptions) printChanged(env Env, a aclBinding, done string) error {
	if o.JSON {
		return PrintJSON(env.Out, a)
	}
	return escape.Linef(env.Out, "%s ACL: %v", done, a)
}

// changeACLs calls change for each page of list, and report for each ACL that succeeded. It returns
// the failures. change returns an error for each ACL, or one for all. done is a past participle.
func changeACLs(ctx context.Context, list []aclBinding, done string, change func(context.Context, []aclBinding) ([]error, error), report func(aclBinding) error) error {
	var failed adminclient.Failures
	for page := range slices.Chunk(list, aclsPerRequest) {
		results, err := change(ctx, page)
		if err == nil && len(results) != len(page) {
			err = errors.New("the response is incomplete")
		}
		for i, a := range page {
			var printErr error
			switch {
			case err != nil:
				failed.AddChange(adminclient.RetriesExhaustedError{Last: err}, "ACL ("+a.String()+")", done)
			case results[i] != nil:
				failed.AddChange(results[i], "ACL ("+a.String()+")", done)
			default:
				printErr = report(a)
			}
			if printErr != nil {
				return printErr
			}
		}
	}
	return failed.Err()
}

func (c *connection) createACLs(ctx context.Context, list []aclBinding) (results []error, err error) {
	var req kmsg.CreateACLsRequest
	for _, a := range list {
		req.Creations = append(req.Creations, kmsg.CreateACLsRequestCreation{
			ResourceType: a.Type, ResourceName: a.Name, ResourcePatternType: a.Pattern,
			Principal: a.Principal, Host: a.Host, Operation: a.Operation, PermissionType: a.Permission,
		})
	}
	resp, err := requestAny[*kmsg.CreateACLsResponse](ctx, c, &req)
	if err != nil {
		return nil, err
	}
	for _, r := range resp.Results {
		results = append(results, codeError(r.ErrorCode, r.ErrorMessage))
	}
	return results, nil
}

func (c *connection) deleteACLs(ctx context.Context, list []aclBinding) (results []error, err error) {
	var req kmsg.DeleteACLsRequest
	for _, a := range list {
		req.Filters = append(req.Filters, kmsg.DeleteACLsRequestFilter{
			ResourceType: a.Type, ResourceName: &a.Name, ResourcePatternType: a.Pattern,
			Principal: &a.Principal, Host: &a.Host, Operation: a.Operation, PermissionType: a.Permission,
		})
	}
	resp, err := requestAny[*kmsg.DeleteACLsResponse](ctx, c, &req)
	if err != nil {
		return nil, err
	}
	for _, r := range resp.Results {
		err := codeError(r.ErrorCode, r.ErrorMessage)
		if err == nil && len(r.MatchingACLs) > 0 {
			err = codeError(r.MatchingACLs[0].ErrorCode, r.MatchingACLs[0].ErrorMessage)
		}
		results = append(results, err)
	}
	return results, nil
}
