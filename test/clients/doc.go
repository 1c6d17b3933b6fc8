// Package clients runs the files in the examples directory with real collectors and drivers, against
// a pair whose master is killed and restarted. As root, a host also loses power, and the manual's commands
// for clients run unchanged on a site that package readme installs.
//
// "make clients" installs the clients with the script "install" and runs the tests. They are skipped
// unless the variable CLIENTS_DIR names the directory of that installation.
package clients
