package api

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/quota"
)

// deniedPrincipalsMax limits the principals that a list of denials sums up.
const deniedPrincipalsMax = 20

func accessRoutes() []route {
	params := []string{"principal", "offset", "limit"}
	return []route{
		{http.MethodGet, "/v1/denials", append([]string{"probes"}, params...), listDenials},
		{http.MethodGet, "/v1/acl-mode", nil, getACLMode},
		{http.MethodGet, "/v1/acls", params, listACLs},
		{http.MethodGet, "/v1/users", params, listUsers},
		{http.MethodGet, "/v1/quotas", params, listQuotas},
	}
}

// accessQuery returns the page, and the principal or "". As in `oncemq acl`, a name without a colon
// stands for User:NAME.
func (c *call) accessQuery() (p page, principal string, err error) {
	if principal = c.query.Get("principal"); principal != "" && !strings.Contains(principal, ":") {
		principal = string(security.User(principal))
	}
	if len(principal) > acl.TextBytesMax {
		return p, "", badRequest("a principal has at most %d bytes", acl.TextBytesMax)
	}
	p, err = c.page()
	return p, principal, err
}

type deniedPrincipal struct {
	Principal string `json:"principal"`
	Denials   int    `json:"denials"`
}

func listDenials(c *call) (any, error) {
	p, principal, queryErr := c.accessQuery()
	probes, err := c.boolParam("probes")
	if err = cmp.Or(queryErr, err); err != nil {
		return nil, err
	}
	var missing adminclient.Failures
	all, truncated, err := c.admin().ListDenials(c.ctx, c.local(), adminapi.DenialsArguments{Principal: principal, Probes: probes}, &missing)
	if err != nil {
		return nil, err
	}
	// The summary shows the other principals while one of them fills the first page.
	principals := []deniedPrincipal{}
	for _, d := range all {
		if i := slices.IndexFunc(principals, func(p deniedPrincipal) bool { return p.Principal == d.Principal }); i >= 0 {
			principals[i].Denials++
		} else if d.Principal != "" && len(principals) < deniedPrincipalsMax {
			principals = append(principals, deniedPrincipal{d.Principal, 1})
		}
	}
	return struct {
		Denials    []adminclient.Denial `json:"denials"`
		Total      int                  `json:"total"`
		Principals []deniedPrincipal    `json:"principals"`
		Truncated  bool                 `json:"truncated"`
		Warnings   []string             `json:"warnings,omitempty"`
	}{paged(p, all), len(all), principals, truncated, warnings(missing.Err())}, nil
}

func getACLMode(c *call) (any, error) {
	mode, err := adminclient.Call(c.ctx, c.local(), adminapi.DescribeACLMode, struct{}{}, partialTimeout)
	if err != nil {
		return nil, fmt.Errorf("get the ACL mode: %w", err)
	}
	return mode, nil
}

func listACLs(c *call) (any, error) {
	p, principal, err := c.accessQuery()
	if err != nil {
		return nil, err
	}
	filters := []*string{nil}
	if principal != "" {
		filters = slices.CompactFunc([]*string{&principal, new(string(acl.Everyone))}, func(a, b *string) bool { return *a == *b })
	}
	var all []adminapi.ACL
	for _, filter := range filters {
		found, err := adminclient.ListACLs(c.ctx, c.local(), filter)
		if err != nil && !errors.Is(err, kerr.SecurityDisabled) {
			return nil, err
		}
		all = append(all, found...)
	}
	return struct {
		ACLs  []adminapi.ACL `json:"acls"`
		Total int            `json:"total"`
	}{paged(p, all), len(all)}, nil
}

func listUsers(c *call) (any, error) {
	p, principal, err := c.accessQuery()
	if err != nil {
		return nil, err
	}
	var names []string
	if principal != "" {
		names = append(names, strings.TrimPrefix(principal, security.UserPrefix))
	}
	all, err := adminclient.ListUsers(c.ctx, c.local(), names...)
	if err != nil {
		return nil, err
	}
	return struct {
		Users []adminclient.User `json:"users"`
		Total int                `json:"total"`
	}{paged(p, all), len(all)}, nil
}

// listQuotas keeps the defaults and the quotas without a user, which can apply to any principal.
func listQuotas(c *call) (any, error) {
	p, principal, err := c.accessQuery()
	if err != nil {
		return nil, err
	}
	all, err := c.admin().ListQuotas(c.ctx, c.local(), kmsg.DescribeClientQuotasRequest{})
	if err != nil {
		return nil, err
	}
	all = slices.DeleteFunc(all, func(e adminclient.EntityQuotas) bool {
		user := e.Entity[quota.TypeUser]
		return principal != "" && user != nil && string(security.User(*user)) != principal
	})
	return struct {
		Quotas []adminclient.EntityQuotas `json:"quotas"`
		Total  int                        `json:"total"`
	}{paged(p, all), len(all)}, nil
}
