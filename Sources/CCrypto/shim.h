#include <openssl/hmac.h>
#include <openssl/sha.h>
#include <openssl/evp.h>
#include <openssl/x509.h>
#include <openssl/x509v3.h>
#include <openssl/ec.h>
#include <openssl/param_build.h>
#include <openssl/pem.h>

// Swift does not import nested macros.
static const int martlet_key_pair_selection = EVP_PKEY_KEYPAIR;
