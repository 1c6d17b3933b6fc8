// Package console tests the web console and the arbitrator's page in headless Chromium, against
// real clusters. It needs root, because it cuts links and fills disks. Run it with "make console",
// which saves a screenshot of each state in bin/screenshots.
package console
