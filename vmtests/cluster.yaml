# The cluster of `just vmtest`: the default one, under a name of its own, so that yours is left alone.
apiVersion: regent/v1
name: vmtest
