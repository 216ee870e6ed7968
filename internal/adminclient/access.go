package adminclient

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/oncemq/oncemq/internal/base/escape"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// Request sends a request about users, ACLs or quotas, and says so if the broker lacks its API. node
// is a client or one of its brokers.
func Request[Response kmsg.Response](ctx context.Context, node kmsg.Requestor, req kmsg.Request) (resp Response, err error) {
	response, err := node.Request(ctx, req)
	if err != nil {
		offered, failed := kmsg.NewPtrApiVersionsRequest().RequestWith(ctx, node)
		if failed != nil || kversion.FromApiVersionsResponse(offered).HasKey(req.Key()) {
			return resp, Simplify(err)
		}

		return resp, fmt.Errorf("the broker does not support %s", kmsg.NameForKey(req.Key()))
	}
	return response.(Response), nil
}

// CodeError is BrokerError for a response's error code and optional message.
func CodeError(code int16, message *string) error {
	return BrokerError(kerr.ErrorForCode(code), *cmp.Or(message, new("")))
}

// ListACLs returns all ACLs, or those with exactly the given principal, sorted. It fails with
// kerr.SecurityDisabled if the cluster has never had ACLs.
func ListACLs(ctx context.Context, node kmsg.Requestor, principal *string) (all []adminapi.ACL, err error) {
	resp, err := Request[*kmsg.DescribeACLsResponse](ctx, node, &kmsg.DescribeACLsRequest{
		ResourceType: kmsg.ACLResourceTypeAny, ResourcePatternType: kmsg.ACLResourcePatternTypeAny,
		Operation: kmsg.ACLOperationAny, PermissionType: kmsg.ACLPermissionTypeAny, Principal: principal,
	})
	if err == nil {
		err = CodeError(resp.ErrorCode, resp.ErrorMessage)
	}
	if err != nil {
		return nil, fmt.Errorf("get ACLs: %w", err)
	}
	for _, r := range resp.Resources {
		resource := adminapi.ACLResource{Type: r.ResourceType, Pattern: r.ResourcePatternType, Name: r.ResourceName}
		for _, a := range r.ACLs {
			all = append(all, adminapi.ACL{Principal: a.Principal, Permission: a.PermissionType, Operation: a.Operation, ACLResource: resource, Host: a.Host})
		}
	}
	slices.SortFunc(all, adminapi.ACL.Compare)
	return all, nil
}

// User is a user and the SCRAM mechanisms for which it has a password.
type User struct {
	Name       string   `json:"user"`
	Mechanisms []string `json:"mechanisms"` // the SCRAM mechanisms that have a password
}

// ListUsers returns those of names that exist, or all users if there are no names, sorted.
func ListUsers(ctx context.Context, node kmsg.Requestor, names ...string) (users []User, err error) {
	req := kmsg.NewPtrDescribeUserSCRAMCredentialsRequest()
	for _, name := range names {
		req.Users = append(req.Users, kmsg.DescribeUserSCRAMCredentialsRequestUser{Name: name})
	}
	resp, err := Request[*kmsg.DescribeUserSCRAMCredentialsResponse](ctx, node, req)
	if err == nil {
		err = CodeError(resp.ErrorCode, resp.ErrorMessage)
	}
	if err != nil {
		return nil, fmt.Errorf("get users: %w", err)
	}
	for _, r := range resp.Results {
		if r.ErrorCode == kerr.ResourceNotFound.Code {
			continue
		}
		if err := CodeError(r.ErrorCode, r.ErrorMessage); err != nil {
			return nil, fmt.Errorf("get user %s: %w", escape.Name(r.User), err)
		}
		u := User{Name: r.User}
		for _, info := range r.CredentialInfos {
			if m := kadm.ScramMechanism(info.Mechanism); m == kadm.ScramSha256 || m == kadm.ScramSha512 {
				u.Mechanisms = append(u.Mechanisms, m.String())
			}
		}
		slices.Sort(u.Mechanisms)
		users = append(users, u)
	}
	slices.SortFunc(users, func(a, b User) int { return cmp.Compare(a.Name, b.Name) })
	return users, nil
}

// EntityQuotas are the quotas of one entity.
type EntityQuotas struct {
	// Entity holds the names under "user", "client-id" and "ip". A null name stands for the default.
	Entity map[string]*string `json:"entity"`
	// Quotas holds the rates per second and node, by key, such as "producer_byte_rate".
	Quotas map[string]float64 `json:"quotas"`
}

// Name formats the entity like user=app,client-id=<default>.
func (e EntityQuotas) Name() string {
	var parts []string
	for _, entityType := range slices.Backward(slices.Sorted(maps.Keys(e.Entity))) {
		parts = append(parts, entityType+"="+*cmp.Or(e.Entity[entityType], new("<default>")))
	}
	return strings.Join(parts, ",")
}

// ListQuotas returns the entities that a request selects, sorted by name. It retries for
// Timeouts.Request.
func (c *Client) ListQuotas(ctx context.Context, node kmsg.Requestor, req kmsg.DescribeClientQuotasRequest) ([]EntityQuotas, error) {
	text := ""
	resp, err := Retry(ctx, c.Timeouts.Request, func(ctx context.Context) (*kmsg.DescribeClientQuotasResponse, error) {
		resp, err := req.RequestWith(ctx, node)
		if err != nil {
			return nil, err
		}
		text = *cmp.Or(resp.ErrorMessage, new(""))
		return resp, kerr.ErrorForCode(resp.ErrorCode)
	})
	if err != nil {
		return nil, fmt.Errorf("list quotas: %w", BrokerError(Simplify(err), text))
	}
	list := make([]EntityQuotas, len(resp.Entries))
	for i, entry := range resp.Entries {
		list[i] = EntityQuotas{make(map[string]*string), make(map[string]float64)}
		for _, part := range entry.Entity {
			list[i].Entity[part.Type] = part.Name
		}
		for _, v := range entry.Values {
			list[i].Quotas[v.Key] = v.Value
		}
	}
	slices.SortFunc(list, func(a, b EntityQuotas) int { return cmp.Compare(a.Name(), b.Name()) })
	return list, nil
}

// CreateACLs creates ACLs with one request, and returns an error, or nil, for each.
func CreateACLs(ctx context.Context, node kmsg.Requestor, acls []adminapi.ACL) (results []error, err error) {
	req := kmsg.NewPtrCreateACLsRequest()
	for _, a := range acls {
		req.Creations = append(req.Creations, kmsg.CreateACLsRequestCreation{
			ResourceType: a.Type, ResourceName: a.Name, ResourcePatternType: a.Pattern,
			Principal: a.Principal, Host: a.Host, Operation: a.Operation, PermissionType: a.Permission,
		})
	}
	resp, err := Request[*kmsg.CreateACLsResponse](ctx, node, req)
	if err != nil {
		return nil, err
	}
	if len(resp.Results) != len(acls) {
		return nil, ErrMissingResult
	}

	for _, r := range resp.Results {
		results = append(results, CodeError(r.ErrorCode, r.ErrorMessage))
	}
	return results, nil
}

// DeleteACLs is like CreateACLs. Each ACL becomes a filter that matches no other one.
func DeleteACLs(ctx context.Context, node kmsg.Requestor, acls []adminapi.ACL) (results []error, err error) {
	req := kmsg.NewPtrDeleteACLsRequest()
	for _, a := range acls {
		req.Filters = append(req.Filters, kmsg.DeleteACLsRequestFilter{
			ResourceType: a.Type, ResourceName: &a.Name, ResourcePatternType: a.Pattern,
			Principal: &a.Principal, Host: &a.Host, Operation: a.Operation, PermissionType: a.Permission,
		})
	}
	resp, err := Request[*kmsg.DeleteACLsResponse](ctx, node, req)
	if err != nil {
		return nil, err
	}
	if len(resp.Results) != len(acls) {
		return nil, ErrMissingResult
	}

	for _, r := range resp.Results {
		err := CodeError(r.ErrorCode, r.ErrorMessage)
		for _, match := range r.MatchingACLs {
			err = cmp.Or(err, CodeError(match.ErrorCode, match.ErrorMessage))
		}
		results = append(results, err)
	}
	return results, nil
}

// ACLChange is CreateACLs or DeleteACLs.
type ACLChange func(context.Context, kmsg.Requestor, []adminapi.ACL) ([]error, error)
