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

// PauseCommits implements request.Node. It fails like ReadMetadata.
func (*Node) PauseCommits(context.Context, struct{}) (adminapi.Pause, error) {
	return adminapi.Pause{}, errors.ErrUnsupported
}

// ResumeCommits implements request.Node. It fails like ReadMetadata.
func (*Node) ResumeCommits(context.Context, adminapi.Pause) (struct{}, error) {
	return struct{}{}, errors.ErrUnsupported
}

// DescribeEnds implements request.Node. It fails like ReadMetadata.
func (*Node) DescribeEnds(context.Context, adminapi.DescribeEndsArguments) (adminapi.Ends, error) {
	return nil, errors.ErrUnsupported
}
