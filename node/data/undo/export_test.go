package undo

const (
	MaxDisplaced  = maxDisplaced
	MethodDeletes = string(methodDeletes)
)
