"""A Kubernetes cluster of one node in namespaces, and the tests of the chart and the driver."""
