package fakenode

import (
	"context"
	"errors"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// ReadMetadata implements request.Node. It fails, since the fake has no Raft logs.
func (*Node) ReadMetadata(context.Context, adminapi.ReadMetadataArguments) (adminapi.Chunk, error) {
	return adminapi.Chunk{}, errors.ErrUnsupported
}

// DescribeLog implements request.Node. It fails like ReadMetadata.
func (*Node) DescribeLog(context.Context, adminapi.DescribeLogArguments) (adminapi.LogRange, error) {
	return adminapi.LogRange{}, errors.ErrUnsupported
}

// ReadLog implements request.Node. It fails like ReadMetadata.
func (*Node) ReadLog(context.Context, adminapi.ReadLogArguments) (adminapi.Chunk, error) {
	return adminapi.Chunk{}, errors.ErrUnsupported
}
