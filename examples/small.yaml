# The smallest cluster that runs pods, with one control-plane node and one worker. It does not survive the loss of
# the control-plane node. Use ha.yaml for that.
apiVersion: regent/v1
name: small
controlPlane:
  count: 1
workers:
  count: 1
