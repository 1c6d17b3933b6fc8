module github.com/tarbitrator/tarbitrator/test/promqltest

go 1.26.7

require (
	github.com/prometheus/prometheus v0.316.0
	github.com/tarbitrator/tarbitrator v0.0.0
)

replace github.com/tarbitrator/tarbitrator => ../..
