// Package alarms measures the processor time and the disk writes of alarms on values, and the delay of their alerts.
// To measure another version, set TEST_BIN to the directory of its programs.
package alarms
