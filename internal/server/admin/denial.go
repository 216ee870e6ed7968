package admin

import (
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// topicDenial returns the code and message for a topic that guard has not authorized.
func topicDenial(guard *request.Guard) (errcode.Code, string) {
	if guard.Unconfirmed {
		return errcode.RequestTimedOut, errcode.MsgTopicUnconfirmed
	}
	return errcode.TopicAuthorizationFailed, request.MsgTopicDenied
}

// clusterDenial returns the message for an error of request.Guard.ClusterCode.
func clusterDenial(code errcode.Code, op acl.Operation) string {
	switch {
	case code != errcode.ClusterAuthorizationFailed:
		return msgUnconfirmed
	case op == request.SuperUsersOnly:
		return "not authorized: the operation needs a super user"
	default:
		return "not authorized: the operation needs " + op.String() + " on the cluster"
	}
}
