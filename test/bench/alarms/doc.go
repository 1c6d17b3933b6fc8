// Package alarms measures the processor time of alarms on values, and the delay of their alerts.
package alarms
