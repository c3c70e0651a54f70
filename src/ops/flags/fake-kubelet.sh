#!/bin/sh
# Imitates kubelet 1.37.2.
case "$*" in
*--version*) exit ;;
*NoSuchGate*) why='failed to set feature gates from initial flags-based config: unrecognized feature gate: NoSuchGate' ;;
*) why='failed to load kubelet config file, path: /dev/null/none, error: …' ;;
esac
echo "E1223 09:20:17.754828   22394 run.go:72] \"command failed\" err=\"$why\"" >&2
exit 1
