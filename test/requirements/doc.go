// Package requirements has the acceptance tests of pipes between clusters, and of clusters with two sites.
// Decisions 0022 and 0028 in docs/internals/decisions name the products that these features are modelled on.
//
// The tests run the real programs, and use only the interfaces of operators and clients. They do not
// measure speed and do not need root.
package requirements
