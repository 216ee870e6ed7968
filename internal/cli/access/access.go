// Package access implements the commands that decide who may use a cluster, and how much: `oncemq
// user`, `acl`, `quota` and `secret`.
package access
